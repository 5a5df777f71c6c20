package health

// code is the kind of a finding. Findings are listed in this order, in which a cause precedes its symptoms.
type code int

const (
	secondCluster code = iota
	certificateWarning
	certificateExpired
	dataGone
	diskSpace
	fileHung
	diskHung
	shortOfCPU
	diskSlow
	snapshotHung
	stateFailing
	loopHung
	stopping
	mtuBlackHole
	packetLoss
	slowNetwork
	undialable
	memberDown
	linkCut
	noContact
	notJoined
	reloadFailed
	settingsMismatch
	unfit
	noCluster
	quorumLost
	noLeader
	leaderStalled
	clientsStranded
	notReady
	paused
	slowCommits
	limitReached
	quotaFull
	volatile
)

// codes has each code's name, which never changes, and the state of a member with such a finding.
var codes = [...]struct{ name, state string }{
	secondCluster:      {"second_cluster", "in a second cluster"},
	certificateWarning: {"certificate", "certificate warning"},
	certificateExpired: {"certificate_expired", "certificate expired"},
	dataGone:           {"data_gone", "data gone"},
	diskSpace:          {"disk_space", "disk nearly full"},
	fileHung:           {"file_hung", "file hangs"},
	diskHung:           {"disk_hung", "disk hangs"},
	shortOfCPU:         {"short_of_cpu", "short of CPU"},
	diskSlow:           {"disk_slow", "slow disk"},
	snapshotHung:       {"snapshot_hung", "snapshot hangs"},
	stateFailing:       {"state_failing", "disk fails"},
	loopHung:           {"loop_hung", "event loop hangs"},
	stopping:           {"stopping", "stopping"},
	mtuBlackHole:       {"mtu_black_hole", "loses large packets"},
	packetLoss:         {"packet_loss", "loses packets"},
	slowNetwork:        {"slow_network", "slow network"},
	undialable:         {"undialable", "no new connections"},
	memberDown:         {"member_down", "unreachable"},
	linkCut:            {"link_cut", "link cut"},
	noContact:          {"no_contact", "contact lost"},
	notJoined:          {"not_joined", "not joined"},
	reloadFailed:       {"reload_failed", "reload failed"},
	settingsMismatch:   {"settings_mismatch", ""},
	unfit:              {"weaker_settings", "serves no clients"},
	noCluster:          {"no_cluster", ""},
	quorumLost:         {"quorum_lost", ""},
	noLeader:           {"no_leader", ""},
	leaderStalled:      {"leader_stalled", "confirms nothing"},
	clientsStranded:    {"clients_stranded", "out of clients' reach"},
	notReady:           {"not_ready", "not ready"},
	paused:             {"paused", "paused"},
	slowCommits:        {"slow_commits", "slow commits"},
	limitReached:       {"limit_reached", "limit reached"},
	quotaFull:          {"quota_full", "quota full"},
	volatile:           {"volatile", ""},
}

// Codes returns the names of all codes.
func Codes() (names []string) {
	for _, c := range codes {
		names = append(names, c.name)
	}
	return names
}
