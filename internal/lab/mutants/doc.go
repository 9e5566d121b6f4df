// Package mutants lists the safety conditions of the product, each with a test that fails without it. `make mutants`
// removes them one at a time, in an overlay, and runs that test.
//
// A file in testdata begins with the directory of a package. Each paragraph after it is a condition:
//
//	what the condition ensures
//	FUNCTION TEST [DIRECTORY of the test]
//	- code that occurs once in the function
//	+ its replacement; without this line, the code is an expression that becomes false
//
// For a function in C, the test finds the changed copy of FILE in the variable MUTANT_OF_FILE.
package mutants
