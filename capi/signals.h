// What signals.c offers to the rest of the library.

#ifndef AHA_SIGNALS_H
#define AHA_SIGNALS_H

// reset_signal_mask gives the calling thread the mask of the library's threads. Call it after code of the program
// has run on such a thread, and before Go continues, because that code may have unblocked a signal.
__attribute__((visibility("hidden"))) void reset_signal_mask(void);

#endif
