// The main function of a linked server, for tests without one. Its "server" is a child process that ends with the
// main thread, as a server inside the process would.
#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "aiondb_ha.h"

int main(int argc, char **argv) {
	(void)argc;
	aha_aiondb_enter();
	pid_t server = fork();
	if (server == 0) {
		prctl(PR_SET_PDEATHSIG, SIGKILL);
		execv(SERVER, argv);
		_exit(127);
	}
	int status;
	while (waitpid(server, &status, 0) != server) {}
	return WIFEXITED(status) ? WEXITSTATUS(status) : 1;
}
