// Package syncdtest holds the fixtures that the tests of syncd's packages share. It
// imports none of these packages, so each of them can use it.
package syncdtest
