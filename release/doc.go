// Package release builds and tests what a release publishes: archives, packages, a container image, Kubernetes
// manifests and the clients.
//
// "make dist" runs dist.sh and then the tests, which examine the files in dist as a user receives them. The
// package is a separate module, so that its tools do not become dependencies of the server.
package release
