// Package conform is the test kit for clients in any language. A driver, a
// small program around the client, makes the calls that a [Case] asks for. The
// case runs the servers, and checks what the client sent and what the driver
// reports. docs/guide/write-a-client.md describes the driver.
//
// The package owns the cases and the processes of drivers. It uses
// client/scripted for servers, and knows no client. `ticketing conform` calls
// [Run].
package conform
