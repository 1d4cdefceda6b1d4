// Package enginetest runs a real engine for the tests of other packages.
package enginetest
