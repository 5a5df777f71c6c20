// Package recipes runs the solutions of docs/guide/recipes.md exactly as they are printed,
// against the server that the page starts. It has tests alone.
package recipes
