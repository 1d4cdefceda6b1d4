// Package cluster writes the files of a lab's directors, and starts, stops and asks their daemons.
// It does for the tests what an operator and systemd do.
//
// A cluster gets its files in one of two ways:
//
//   - Cluster.SetUp runs the real 'saru init', and Director.Set then edits the keys that the test
//     names. Director.Init and Cluster.ImportFiles are the operator's two steps, one by one.
//   - Director.WriteMinimal writes a file that every release reads, and in which all keys that
//     the test does not name have their defaults. It is for tests of releases and of defaults, and
//     for measurements, whose settings must not change with the advice of 'saru init'.
package cluster
