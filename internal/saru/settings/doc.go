// Package settings reads saru.toml (File) and validates it into one Share for each
// configured share.
//
// What must hold:
//
//   - Validation reads the key file and the interfaces, and changes nothing.
//   - An error names the key, the value and the cure.
//   - An interface or address that may still appear is no error: see Share.Missing.
//   - Share.Shape covers everything that decides who accepts a packet. Directors
//     of different releases must compute the same shape.
//
// To add a key: declare it in file.go, validate it into a field of Share, and
// describe it in packaging/saru.toml.
package settings
