package replica

// Slots is a Log that knows the places of the members in the address list of a client of
// protocol 3. 255 stands for none. Any goroutine may call its methods; they take no lock.
type Slots interface {
	Slot() uint8
	LeaderSlot() uint8
}
