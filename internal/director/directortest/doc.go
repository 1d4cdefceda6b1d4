// Package directortest has fixtures for the tests of the director's packages.
package directortest
