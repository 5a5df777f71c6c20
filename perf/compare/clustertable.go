package main

import (
	"fmt"
	"math"
	"strings"
)

// clusterText is the table of a cluster and what is to be said of it.
func clusterText(s *clusterSection) string {
	var b strings.Builder
	header(&b, "server", "shape", "pairs/s", "leader CPU per pair, µs", "follower CPU, µs", "acquire p50, µs", "p99, µs",
		"pairs per entry", "fsync p50, leader's, µs", "followers', µs")
	for _, r := range s.Rows {
		f := r.Figures
		own := []any{"", "", "", ""}
		if f.ID == clusterID {
			own = []any{spreadText(r.Follower), brief(r.Entry), brief(r.Fsync), brief(r.Behind)}
		}
		table(&b, f.Title, r.Shape, rateText(f.Rate), spreadText(f.CPU), own[0], brief(f.P50), brief(f.P99), own[1], own[2], own[3])
	}
	fmt.Fprintf(&b, "\n%s, %s, %s; load average %.1f before and %.1f after; the leader changed %d times. ",
		s.Date, s.Version, s.FileSystem, s.Load[0], s.Load[1], s.Moved)
	if s.ByEtcd.Median > 0 {
		fmt.Fprintf(&b, "Throughput relative to etcd at 64×1: %s. ", spreadText(s.ByEtcd))
	}
	fmt.Fprintf(&b, "An fdatasync of a small append on an idle disk: %s µs.\n", brief(s.Fdatasync))
	return b.String()
}

// byFloorTable is the cluster beside the least that a replicated lock needs.
func byFloorTable(s *clusterSection) string {
	var b strings.Builder
	header(&b, "load", "p50 relative to the floor", "CPU of all nodes", "pairs/s", "floor: p50, µs", "CPU, µs", "requests/s")
	for _, r := range s.ByFloor {
		table(&b, r.Load, spreadText(r.P50), spreadText(r.CPU), spreadText(r.Rate), brief(r.Floor.P50), brief(r.Floor.CPU), thousands(r.Floor.Rate))
	}
	return b.String()
}

func rateText(s spread) string {
	return fmt.Sprintf("**%s** [%s %s]", thousands(s.Median), thousands(s.Min), thousands(s.Max))
}

// clusterTargets are those of the section.
func clusterTargets(s *clusterSection) []target {
	byEtcd := math.NaN()
	if s.ByEtcd.Median > 0 {
		byEtcd = s.ByEtcd.Median
	}
	all := []target{{what: "cluster of three: throughput relative to single-node etcd, 64×1", bound: 5, have: byEtcd, least: true}}
	for _, r := range s.Rows {
		if r.Figures.ID != clusterID {
			continue
		}
		switch r.Shape {
		case shape{16, 64}:
			all = append(all, target{what: "cluster of three: pairs/s, 16×64", bound: 100_000, have: r.Figures.Rate.Median, unit: "/s", least: true})
		case shape{1, 1}:
			all = append(all,
				target{what: "cluster of three: acquire p50, 1×1, relative to an idle fdatasync", bound: 3, have: r.Figures.P50 / s.Fdatasync},
				target{what: "cluster of three: acquire p50, 1×1, relative to the leader's p50 fsync", bound: 3, have: r.Figures.P50 / r.Fsync})
		}
	}
	for _, r := range s.ByFloor {
		add := func(what string, bound float64, have spread, least bool) {
			all = append(all, target{what: "cluster relative to its floor, " + r.Load + ": " + what, bound: bound, have: have.Median, least: least})
		}
		switch r.Load {
		case handOver:
			add("p50", 1.7, r.P50, false)
			add("CPU of all nodes", 2.4, r.CPU, false)
		case alone:
			add("p50", 1.6, r.P50, false)
		case handOvers:
			add("pairs/s", .5, r.Rate, true)
		case manyPairs:
			add("CPU of all nodes", 5, r.CPU, false)
		}
	}
	return all
}
