package tlsrecord

import (
	"testing"

	"github.com/valyala/bytebufferpool"
)

// Else a grant in half a record would count as sent, and stay locked for a client that cannot read it.
func TestDataIsSentWithTheLastByteOfItsRecord(t *testing.T) {
	const data, record, behind = 7, 29, 27
	c := Conn{sealedData: data, sealedEnd: record}
	c.UseBuffers(&bytebufferpool.Pool{})
	_, _ = c.pipe.Write(make([]byte, record+behind))
	if got := [3]int{c.Sent(record - 1), c.Sent(1), c.Sent(behind)}; got != [3]int{0, data, 0} || c.Buffered() != 0 {
		t.Errorf("sent %v, and %d bytes are kept", got, c.Buffered())
	}
}
