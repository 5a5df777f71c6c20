// Package rules tests the structure of the project: which packages may import which,
// which must not read a clock, and that each has a package comment. It has only tests.
//
// A rule reads source code and never builds or runs it. Each rule is itself tested on
// violations that it must find and on exceptions that it must accept.
//
// A new package goes into the table in imports_test.go; until it does, the rules
// fail.
package rules
