// Package history checks what the clients of a lock service saw. It owns the record
// of a call ([Op]) and the checkers, each of which finds one kind of violation.
//
//	Keys       is the history of each key linearizable (checked with porcupine)?
//	Intervals  does no client hold a key while another certainly holds it?
//	Tokens     do tokens rise in the order of the grants, over all keys?
//	Answers    does no wait time out early, and no token release twice?
//	Order      are pipelined acquires of a key granted first in, first out?
//	Hashes     did replicas that applied the same entries come to the same state?
//	Durations  did every call return in time?
//	Claims     do the holds that a library or the HTTP API reported never conflict?
//
// A call with an unknown outcome may have taken effect at any time after it began, or
// never. The checkers assume whatever favours the server, so a reported violation is
// certain. [Bounds] describes what they infer about timing. "protocol §n" cites
// docs/reference/protocol.md, and "client §n" cites docs/reference/client-rules.md.
//
// The package never reads a clock, and knows neither servers nor faults.
package history
