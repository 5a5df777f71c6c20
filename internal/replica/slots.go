package replica

// Slots is implemented by a Log that knows the slot of this node and of the leader. A slot is a member's index in
// the address list of a protocol 3 client; 255 means none. Any goroutine may call the methods, which take no lock.
type Slots interface {
	Slot() uint8
	LeaderSlot() uint8
}
