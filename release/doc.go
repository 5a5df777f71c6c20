// Package release builds and tests what a release publishes: archives, packages,
// a container image, manifests for Kubernetes, the clients.
//
// "make dist" runs dist.sh and then the tests, which look at the files in dist as
// a user gets them. It is a module of its own, so that the tools it needs do not
// become dependencies of the server. Nothing imports it.
package release
