package admin

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"ticketing.example/internal/api"
	"ticketing.example/internal/base/printable"
	"ticketing.example/loop"
)

// This file has the query of /keys: its filters, and its orders.

// keyOrders maps the values of ?sort= to comparisons. Each puts the keys that need attention first.
var keyOrders = map[string]func(a, b *loop.Lock) int{
	"age":     func(a, b *loop.Lock) int { return a.Granted.Compare(b.Granted) },
	"left":    func(a, b *loop.Lock) int { return a.Ends.Compare(b.Ends) },
	"waiters": func(a, b *loop.Lock) int { return cmp.Compare(b.Waiters, a.Waiters) },
	"wait": func(a, b *loop.Lock) int {
		if a.Waiters != 0 && b.Waiters != 0 {
			return a.WaitingSince.Compare(b.WaitingSince)
		}
		return cmp.Or(cmp.Compare(b.Waiters, a.Waiters), cmp.Compare(gaveUpRank(b), gaveUpRank(a)), a.Granted.Compare(b.Granted))
	},
}

// gaveUpRank is 1 if a client has stopped waiting for the key, which shows contention without a queue; else 0.
func gaveUpRank(lock *loop.Lock) float64 { return oneIf(!lock.GaveUp.IsZero()) }

// keySearch is the parsed query of /keys. An empty filter matches everything.
type keySearch struct {
	text           string    // substring of the key, in lower case
	search         string    // substring of the key, the holder or its user, in lower case
	prefix, holder string    // the key's prefix; a substring of holderName
	overdueAt      time.Time // if not zero, only the holds that are overdue then
	group          *string   // the prefix of the hold's group; "" selects the keys without one
	overview       bool      // the response also has an overview
	order          func(a, b *loop.Lock) int
	offset, limit  int
}

func (s *Server) parseSearch(query url.Values) (k keySearch, err error) {
	for name := range query {
		if !slices.Contains([]string{"text", "search", "prefix", "holder", "overdue", "group", "overview", "sort", "offset", "limit"}, name) {
			return k, fmt.Errorf("unknown parameter %q: must be key, or text, sort, offset and limit; or the filters search, prefix and holder; or overdue, group and overview", name)
		}
	}
	k.text, k.search = strings.ToLower(query.Get("text")), strings.ToLower(query.Get("search"))
	k.prefix, k.holder = query.Get("prefix"), query.Get("holder")
	if k.overdueAt, err = s.parseOverdue(query); err != nil {
		return k, err
	}
	if query.Has("group") {
		k.group = new(query.Get("group"))
	}
	if k.overview, err = boolParam(query, "overview"); err != nil {
		return k, err
	}
	order := cmp.Or(query.Get("sort"), "wait")
	k.order = keyOrders[order]
	if k.order == nil {
		return k, fmt.Errorf("sort is %q: must be age, left, waiters or wait", query.Get("sort"))
	}
	if order == "wait" && s.groups != nil {
		k.order = s.withElectionsLast(k.order)
	}
	if k.search != "" {
		k.order = withKeyFirst(query.Get("search"), k.order)
	}
	if k.offset, err = intParam(query, "offset", 0, 0, maxOffset); err == nil {
		k.limit, err = intParam(query, "limit", defaultPageSize, 1, maxPageSize)
	}
	return k, err
}

// parseOverdue returns the current time if the query asks for overdue holds, and else zero.
func (s *Server) parseOverdue(query url.Values) (time.Time, error) {
	wanted, err := boolParam(query, "overdue")
	if !wanted {
		return time.Time{}, err
	}
	if !s.canBeOverdue() { // an empty list would suggest that all is well
		return time.Time{}, errors.New("no hold can be overdue: the server's KEY_GROUPS has no entry with a duration, such as order/=30s")
	}
	return time.Now(), nil
}

// withElectionsLast changes an order so that the endless waits of standbys do not head the list.
func (s *Server) withElectionsLast(order func(a, b *loop.Lock) int) func(a, b *loop.Lock) int {
	return func(a, b *loop.Lock) int {
		return cmp.Or(cmp.Compare(oneIf(s.groupOf(a).Leader), oneIf(s.groupOf(b).Leader)), order(a, b))
	}
}

// withKeyFirst changes an order so that one key comes before all others.
func withKeyFirst(key string, order func(a, b *loop.Lock) int) func(a, b *loop.Lock) int {
	return func(a, b *loop.Lock) int {
		return cmp.Or(cmp.Compare(oneIf(string(b.Key) == key), oneIf(string(a.Key) == key)), order(a, b))
	}
}

func boolParam(query url.Values, name string) (bool, error) {
	text := query.Get(name)
	if query.Has(name) && text != "true" && text != "false" {
		return false, fmt.Errorf("%s is %q: must be true or false", name, text)
	}
	return text == "true", nil
}

func intParam(query url.Values, name string, otherwise, least, most int) (int, error) {
	if !query.Has(name) {
		return otherwise, nil
	}
	n, err := strconv.Atoi(query.Get(name))
	if err != nil || n < least || n > most {
		return 0, fmt.Errorf("%s is %q: must be %d..%d", name, query.Get(name), least, most)
	}
	return n, nil
}

// matchesSearch reports whether a hold passes every filter of a search.
func (s *Server) matchesSearch(k *keySearch, hold *loop.Lock) bool {
	if !bytes.HasPrefix(hold.Key, []byte(k.prefix)) || k.text != "" && !containsShown(string(hold.Key), k.text) {
		return false
	}
	if !k.overdueAt.IsZero() && !isOverdue(hold, s.groupOf(hold), k.overdueAt) {
		return false
	}
	if k.group != nil && s.groupOf(hold).Prefix != *k.group {
		return false
	}
	if k.holder != "" && !strings.Contains(s.holderName(hold.Name, hold.Connection), k.holder) {
		return false
	}
	if k.search == "" || containsShown(string(hold.Key), k.search) {
		return true
	}
	if containsShown(hold.Name, k.search) || containsShown(hold.User, k.search) {
		return true
	}
	if strings.Contains(k.search, " ") { // a single word, such as "at", would match the description of every holder
		return s.descriptionContains(hold, k.search)
	}
	return containsShown(s.holderName("", hold.Connection), k.search)
}

// descriptionContains reports whether a holder, as the views print it, contains part. A description that was copied while
// the holder was connected still finds it afterwards.
func (s *Server) descriptionContains(hold *loop.Lock, part string) bool {
	c := s.client(hold.Connection)
	if c == nil {
		return false
	}
	if containsShown(api.DescribeClient(hold.Name, c), part) {
		return true
	}
	c.Ended = time.Time{}
	return containsShown(api.DescribeClient(hold.Name, c), part)
}

// containsShown reports whether text contains part, as it is or as it is shown with escapes. part is in lower case.
func containsShown(text, part string) bool {
	if strings.Contains(strings.ToLower(text), part) {
		return true
	}
	return strings.Contains(part, `\`) && strings.Contains(strings.ToLower(printable.Line(text)), part)
}
