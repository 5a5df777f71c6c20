// Package desktop has the short check of a build with the portable socket layer, as macOS and Windows have. Its
// tests run on any system, and use nothing but the binary and the Go client. On Linux they need the build tag portable.
package desktop
