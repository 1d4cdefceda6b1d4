// Package settings reads saru.toml (File) and validates it into a Config, which has
// one Share for each configured share. The parts of a running share read their settings
// through Live.
//
// What must hold:
//
//   - Validation reads the key file and the interfaces, and changes nothing.
//   - An error names the key, the value and the remedy.
//   - An interface or address that may still appear is no error: see Share.MissingPrerequisites.
//   - Share.Shape covers everything that decides who accepts a packet. Directors
//     of different releases must compute the same shape.
//
// To add a key: declare it in file.go, validate it into a field of Share (or of Config, if
// it concerns the whole process), and describe it in packaging/saru.toml.
package settings
