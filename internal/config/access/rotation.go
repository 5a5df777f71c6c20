package access

import (
	"slices"

	"ticketing.example/auth"
)

// IsOld reports whether a secret is being rotated out or was removed by a reload. A user's first secret is the
// one that clients use, so any other is old. Without ACCESS_FILE, p is nil, and plain has the accepted secrets.
func (p *Policy) IsOld(secret []byte, plain *auth.Secrets) bool {
	hash := hashOf(secret)
	if p == nil {
		first := plain.First()
		return hashOf(first) != hash
	}
	used := p.byHash[hash]
	if used == nil {
		return true
	}
	return p.logins[slices.IndexFunc(p.logins, func(l *Login) bool { return l.User == used.User })].hash != hash
}
