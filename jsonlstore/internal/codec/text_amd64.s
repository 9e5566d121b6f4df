#include "textflag.h"

// func escapeBlocks(out, text *byte, blocks int, t *escapeTables) (size int)
TEXT ·escapeBlocks(SB), NOSPLIT, $0-40
	MOVQ  out+0(FP), DI
	MOVQ  text+8(FP), SI
	MOVQ  blocks+16(FP), CX
	MOVQ  t+24(FP), R8
	MOVOU 0(R8), X8   // '"'
	MOVOU 16(R8), X9  // '\\'
	MOVOU 32(R8), X10 // 0x1f, the last control character
	MOVOU 48(R8), X11 // 0x70; added to characters from 0x10 on, it sets bit 7
	MOVOU 64(R8), X12 // the letter in the escape of 0x00 to 0x0f; 0: none
	ADDQ  $80, R8     // where the spaces for backslashes are, for every bitmap
	MOVQ  DI, R9
	PCMPEQB X13, X13  // the smallest byte so far

loop:
	MOVOU    (SI), X0
	MOVO     X0, X1
	PCMPEQB  X8, X1
	MOVO     X0, X2
	PCMPEQB  X9, X2
	MOVO     X0, X3
	PMINUB   X10, X3
	PCMPEQB  X0, X3
	POR      X2, X1
	POR      X3, X1
	PMOVMSKB X1, AX  // a bit for each character with an escape
	MOVO     X0, X4
	PADDUSB  X11, X4
	MOVO     X12, X5
	PSHUFB   X4, X5
	PAND     X3, X5
	PANDN    X0, X3
	POR      X5, X3  // the text with letters instead of control characters
	PMINUB   X3, X13

	// Insert backslashes into the first eight characters, then into the others.
	MOVBLZX    AX, BX
	SHRL       $8, AX
	POPCNTL    BX, DX
	ADDL       BX, BX
	MOVOU      (R8)(BX*8), X6
	MOVO       X3, X7
	PUNPCKLQDQ X9, X7
	PSHUFB     X6, X7
	MOVOU      X7, (DI)
	LEAQ       8(DI)(DX*1), DI
	POPCNTL    AX, DX
	ADDL       AX, AX
	MOVOU      (R8)(AX*8), X6
	PUNPCKHQDQ X9, X3
	PSHUFB     X6, X3
	MOVOU      X3, (DI)
	LEAQ       8(DI)(DX*1), DI

	ADDQ $16, SI
	DECQ CX
	JNZ  loop

	PXOR     X0, X0
	PCMPEQB  X0, X13
	PMOVMSKB X13, AX
	SUBQ     R9, DI
	TESTL    AX, AX
	JZ       done
	XORL     DI, DI // a control character has no escape

done:
	MOVQ DI, size+32(FP)
	RET

// func checkBlocks(text *byte, blocks int, t *utf8BlockTables) (ok bool)
TEXT ·checkBlocks(SB), NOSPLIT, $0-25
	MOVQ  text+0(FP), SI
	MOVQ  blocks+8(FP), CX
	MOVQ  t+16(FP), R8
	MOVOU 48(R8), X8   // 0x0f
	MOVOU 64(R8), X9   // 0xe0 - 0x80
	MOVOU 80(R8), X10  // 0xf0 - 0x80
	MOVOU 96(R8), X11  // 0xc2
	MOVOU 112(R8), X12 // the lowest byte after 0xc2
	PXOR  X1, X1       // the 16 bytes before
	PXOR  X6, X6       // bit 7: faults
	PXOR  X7, X7       // bits 0 to 6: faults

loop:
	MOVOU   (SI), X0
	MOVO    X0, X2
	PALIGNR $15, X1, X2 // for every byte, the one before it

	// Faults in two consecutive bytes. Bit 7 is set for the second of two bytes that
	// continue a character.
	MOVO   X0, X3
	PSRLW  $4, X3
	PAND   X8, X3
	MOVOU  32(R8), X4
	PSHUFB X3, X4
	MOVO   X2, X3
	PSRLW  $4, X3
	PAND   X8, X3
	MOVOU  0(R8), X5
	PSHUFB X3, X5
	PAND   X5, X4
	MOVO   X2, X3
	PAND   X8, X3
	MOVOU  16(R8), X5
	PSHUFB X3, X5
	PAND   X5, X4
	POR    X4, X7

	PCMPEQB X11, X2
	MOVO    X12, X3
	PCMPGTB X0, X3
	PAND    X3, X2
	POR     X2, X7

	// Bit 7 must be set two bytes after 0xe0 to 0xff, and three after 0xf0 to 0xff.
	MOVO    X0, X2
	PALIGNR $14, X1, X2
	PSUBUSB X9, X2
	MOVO    X0, X3
	PALIGNR $13, X1, X3
	PSUBUSB X10, X3
	POR     X3, X2
	PXOR    X2, X4
	POR     X4, X6

	MOVO X0, X1
	ADDQ $16, SI
	DECQ CX
	JNZ  loop

	PADDB    X7, X7
	PXOR     X0, X0
	PCMPEQB  X0, X7
	PMOVMSKB X7, AX
	PMOVMSKB X6, BX
	XORL     $0xffff, AX
	ORL      BX, AX
	SETEQ    ok+24(FP)
	RET

// func unescapeBlocks(out, text *byte, blocks int, t *unescapeTables) (size, used int)
TEXT ·unescapeBlocks(SB), NOSPLIT, $0-48
	MOVQ  out+0(FP), DI
	MOVQ  text+8(FP), SI
	MOVQ  blocks+16(FP), CX
	MOVQ  t+24(FP), R8
	MOVOU 0(R8), X8   // '"'
	MOVOU 16(R8), X9  // '\\'
	MOVOU 32(R8), X10 // 0xa0; added to characters before 0x60, it sets bit 7
	MOVOU 48(R8), X11 // the control character of a letter, by the letter's lower half
	MOVOU 64(R8), X12 // the letter of a control character; never equal for others
	MOVOU 80(R8), X13 // 1, 2, 4, ... 128, twice
	MOVOU 96(R8), X14 // 0 for the first eight characters, 1 for the others
	ADDQ  $112, R8    // which characters remain, for every bitmap of backslashes
	MOVQ  DI, R9
	MOVQ  SI, R11
	XORL  R10, R10    // 1 if the next character is escaped

loop:
	MOVOU    (SI), X0
	MOVO     X0, X1
	PCMPEQB  X9, X1
	PMOVMSKB X1, AX
	MOVO     X0, X2
	PCMPEQB  X8, X2
	PMOVMSKB X2, BX

	// The first, third, ... of consecutive backslashes are escapes. A subtraction finds
	// them in all runs: it borrows up to the end of each.
	MOVL R10, DX
	NOTL DX
	ANDL AX, DX
	LEAL (DX)(DX*1), R12
	ORL  $0xaaaaaaaa, R12
	SUBL DX, R12
	XORL $0xaaaaaaaa, R12
	MOVL AX, DX
	ORL  R10, DX
	XORL R12, DX          // a bit for each escaped character
	ANDL R12, AX          // a bit for each backslash that escapes one
	MOVL DX, R12
	NOTL R12
	ANDL BX, R12
	JNZ  done             // a quote without a backslash

	MOVQ     DX, X3
	PSHUFB   X14, X3
	PAND     X13, X3
	PCMPEQB  X13, X3         // the escaped characters
	MOVO     X0, X4
	PADDB    X10, X4
	MOVO     X11, X5
	PSHUFB   X4, X5
	MOVO     X12, X6
	PSHUFB   X5, X6
	PCMPEQB  X0, X6          // the letters of control characters
	POR      X6, X2
	POR      X1, X2
	PANDN    X3, X2
	PMOVMSKB X2, DX
	TESTL    DX, DX
	JNZ      done            // another escape
	PAND     X3, X6
	PAND     X6, X5
	PANDN    X0, X6
	POR      X5, X6          // the text with control characters instead of letters

	// Remove the backslashes from the first eight characters, then from the others.
	MOVL    AX, R10
	SHRL    $15, R10
	MOVBLZX AX, BX
	SHRL    $8, AX
	MOVQ    (R8)(BX*8), X4
	MOVO    X6, X5
	PSHUFB  X4, X5
	MOVQ    X5, (DI)
	POPCNTL BX, DX
	SUBQ    DX, DI
	ADDQ    $8, DI
	MOVQ    (R8)(AX*8), X4
	PSRLDQ  $8, X6
	PSHUFB  X4, X6
	MOVQ    X6, (DI)
	POPCNTL AX, DX
	SUBQ    DX, DI
	ADDQ    $8, DI

	ADDQ $16, SI
	DECQ CX
	JNZ  loop

done:
	SUBQ R9, DI
	SUBQ R11, SI
	SUBQ R10, SI // a backslash at the end belongs to the next character
	MOVQ DI, size+32(FP)
	MOVQ SI, used+40(FP)
	RET
