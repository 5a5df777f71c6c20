package bench

import (
	"math"
	"math/bits"
	"math/rand/v2"
)

// keySampler picks the key of each attempt. It is immutable and shared by all workers, which supply the randomness.
type keySampler struct {
	keys  uint64
	alias []aliasCell // nil: uniform
}

// aliasCell is one column of the alias method (Walker, Vose), which samples any discrete distribution in
// constant time: pick a column uniformly, then choose between its two keys.
type aliasCell struct {
	keep  uint32 // probability of the column's own key, in units of 2^-32; MaxUint32 means always
	other uint32 // the key otherwise
}

func newKeySampler(dist Dist, keys int) *keySampler {
	switch dist {
	case Zipf:
		return &keySampler{keys: uint64(keys), alias: aliasTable(zipfWeights(keys))}
	case Single:
		return &keySampler{keys: 1}
	}
	return &keySampler{keys: uint64(keys)}
}

// hottestShare returns the probability of the most likely key.
func hottestShare(dist Dist, keys int) float64 {
	switch {
	case dist == Single || keys <= 1:
		return 1
	case dist == Zipf:
		return zipfWeights(keys)[0]
	}
	return 1 / float64(keys)
}

// zipfWeights returns the probabilities of n keys, which sum to 1.
func zipfWeights(n int) []float64 {
	weights, sum := make([]float64, n), 0.0
	for i := range weights {
		weights[i] = math.Pow(float64(i+1), -zipfExponent)
		sum += weights[i]
	}
	for i := range weights {
		weights[i] /= sum
	}
	return weights
}

// aliasTable cuts the weights into n columns of equal height with at most two
// keys in each.
func aliasTable(weights []float64) []aliasCell {
	n := len(weights)
	cells := make([]aliasCell, n)
	var small, large []uint32
	for i := range weights {
		weights[i] *= float64(n)
		if weights[i] < 1 {
			small = append(small, uint32(i))
		} else {
			large = append(large, uint32(i))
		}
	}
	for len(small) > 0 && len(large) > 0 {
		s, l := small[len(small)-1], large[len(large)-1]
		small = small[:len(small)-1]
		cells[s] = aliasCell{keep: uint32(weights[s] * (1 << 32)), other: l}
		weights[l] -= 1 - weights[s]
		if weights[l] < 1 {
			large = large[:len(large)-1]
			small = append(small, l)
		}
	}
	for _, rest := range [][]uint32{small, large} { // the remaining weights are 1, except for rounding
		for _, i := range rest {
			cells[i] = aliasCell{keep: math.MaxUint32, other: i}
		}
	}
	return cells
}

// next returns the index of a random key.
func (d *keySampler) next(r *rand.PCG) uint32 {
	if d.keys == 1 {
		return 0
	}
	column, _ := bits.Mul64(r.Uint64(), d.keys)
	if d.alias == nil {
		return uint32(column)
	}
	cell := d.alias[column]
	if uint32(r.Uint64()>>32) <= cell.keep {
		return uint32(column)
	}
	return cell.other
}
