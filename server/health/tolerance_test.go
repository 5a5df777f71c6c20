package health

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ticketing.example/internal/api"
	"ticketing.example/internal/test/seed"
)

// model is the definition of the number, by trying every order of stops.
type model struct {
	quorum         int
	unsound, unfit map[int]bool
	cut            map[[2]int]bool
}

func without(voters []int, i int) []int { return slices.Delete(slices.Clone(voters), i, i+1) }

func (m *model) elects(running []int) bool {
	if len(running) < m.quorum {
		return false
	}
	whole, hasFit := true, false
	for i, a := range running {
		if m.elects(without(running, i)) {
			return true
		}
		hasFit = hasFit || !m.unfit[a]
		for _, b := range running {
			whole = whole && !m.unsound[a] && !m.cut[[2]int{a, b}]
		}
	}
	return whole && hasFit
}

func (m *model) mayStop(running []int) int {
	if !m.elects(running) {
		return -1
	}
	least := len(running)
	for i := range running {
		least = min(least, 1+m.mayStop(without(running, i)))
	}
	return least
}

// draw returns a story of random faults, and adds them to the model.
func (m *model) draw(r *rand.Rand, size int) (faults []string) {
	for range r.IntN(4) {
		a, b := 1+r.IntN(size), 1+r.IntN(size)
		switch kind := r.IntN(4); {
		case kind == 0:
			m.unsound[a] = true
			faults = append(faults, fmt.Sprintf("n%d vitals.data_gone", a))
		case kind == 1:
			m.unfit[a] = true
			faults = append(faults, fmt.Sprintf("n%d unfit=weak", a))
		case a != b:
			m.cut[[2]int{a, b}] = true
			faults = append(faults, fmt.Sprintf("n%d <> n%d silent_seconds=9 fault=unreachable disconnected", a, b))
		}
	}
	return faults
}

// The number is never too high, and it is exact on a member that learns of all others. Every fault has a finding.
func TestMayStop(t *testing.T) {
	seed.Each(t, 300, func(t *testing.T, seed uint64) {
		r := rand.New(rand.NewPCG(seed, 0))
		size := 1 + r.IntN(7)
		m := &model{size/2 + 1, map[int]bool{}, map[int]bool{}, map[[2]int]bool{}}
		faults := m.draw(r, size)
		story := append([]string{fmt.Sprint("cluster ", size), fmt.Sprint("ask n", 1+r.IntN(size))}, faults...)
		w := newWorld(t)
		for _, line := range story {
			w.apply(line)
		}
		h := w.judge()
		want := max(0, m.mayStop([]int{1, 2, 3, 4, 5, 6, 7}[:size]))
		knowsAll := every(h.Members, func(m api.MemberHealth) bool { return m.Answers })
		isWrong := h.MayStop > want || (knowsAll && h.MayStop < want)
		if isWrong || (h.Verdict == api.OK) != (faults == nil) {
			t.Errorf("%s\n--\n%s\nbut %d may stop", strings.Join(story, "\n"), render(h), want)
		}
	})
}
