package replica

import (
	"encoding/binary"

	"ticketing.example/codec"
)

// Client identifies a client across its connections: a secret random id, followed by its name. It is empty
// for an anonymous client.
type Client string

// NewClient joins an id and a name.
func NewClient(id [codec.ClientIDSize]byte, name string) Client { return Client(string(id[:]) + name) }

// Name returns the public part, which operators see.
func (c Client) Name() string { return string(c[min(len(c), codec.ClientIDSize):]) }

// ID returns the secret part.
func (c Client) ID() string { return string(c[:min(len(c), codec.ClientIDSize)]) }

// String returns the name, so that formatting never shows the id.
func (c Client) String() string { return c.Name() }

// Is reports whether both clients have the same id. An anonymous client matches none.
func (c Client) Is(other Client) bool { return c != "" && c.ID() == other.ID() }

// Terms are the attributes of a hold (a granted lock) besides its keys, token and lease. The zero value is an
// anonymous exclusive lock, the only kind that cluster formats up to 3 have. They are unrelated to Raft's terms.
type Terms struct {
	Client Client
	Owner  uint64 // ID of the acquire attempt, used to cancel it; 0 without a Client
	Limit  uint16 // number of holders that may share the key, at least 2; 0 means exclusive
	Kept   bool   // the work is done, and the key stays locked until the lease expires
}

// termsHead is the size of the fixed fields: owner, limit, kept and clientLen.
const termsHead = 8 + 2 + 1 + 1

// AppendTerms appends owner(8) limit(2) kept(1) clientLen(1) client.
func AppendTerms(dst []byte, t *Terms) []byte {
	dst = binary.BigEndian.AppendUint64(dst, t.Owner)
	dst = binary.BigEndian.AppendUint16(dst, t.Limit)
	var kept byte
	if t.Kept {
		kept = 1
	}
	return append(append(dst, kept, uint8(len(t.Client))), t.Client...)
}

// A Parser parses terms and records. It remembers recent clients, so that their records
// allocate nothing. The zero value is ready, and a nil Parser remembers nothing.
type Parser struct {
	clients [256]Client // cache, indexed by the first byte of the id
}

// Terms parses the encoding of AppendTerms at the front of b.
func (p *Parser) Terms(b []byte) (t Terms, rest []byte, ok bool) {
	if len(b) < termsHead {
		return Terms{}, nil, false
	}
	kept, clientLen := b[10], int(b[11])
	if len(b) < termsHead+clientLen {
		return Terms{}, nil, false
	}
	t = Terms{Owner: binary.BigEndian.Uint64(b), Limit: binary.BigEndian.Uint16(b[8:]), Kept: kept == 1}
	client := b[termsHead:][:clientLen]
	switch {
	case len(client) == 0:
	case len(client) < codec.ClientIDSize || len(client) > codec.ClientIDSize+codec.MaxName:
		return Terms{}, nil, false
	case p == nil:
		t.Client = Client(client)
	default:
		known := &p.clients[client[0]]
		if string(*known) != string(client) {
			*known = Client(client)
		}
		t.Client = *known
	}
	valid := t.Limit != 1 && kept <= 1
	return t, b[termsHead+clientLen:], valid
}

// Allow reports whether keys is valid for these terms: a single key, or a key set if the hold is exclusive.
func (t *Terms) Allow(keys []byte) bool {
	return codec.CheckKey(keys) || t.Limit == 0 && codec.CheckKeySet(keys)
}
