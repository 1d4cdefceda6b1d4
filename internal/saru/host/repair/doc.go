// Package repair restores a share's kernel state after another program has changed it, and reports as
// a fault what stays broken. Each mode lists its own objects, and package desired compares them with
// the kernel.
package repair
