#!/usr/bin/env bash
# stop-job.sh KEY COMMAND STOP OUTCOME: starts COMMAND, which runs job.sh under the lock KEY, and stops it while
# a second `lock` waits. It fails unless the outcome is the given one. It runs as root on a machine of boot.sh,
# whose host settings belong to the group app. The tests of release and of internal/test/hoststest share it.
#
# STOP is Ctrl-C, SIGTERM, SIGKILL, timeout or lost-lease. OUTCOME is one of:
#
#   overlap     the second lock gets the key while the job runs
#   works-on    the job gets no signal, and keeps the key until it exits
#   cleans-up   the job gets a signal, and keeps the key until it exits
#   killed      the job is gone before the second lock gets the key
set -euo pipefail
key=$1 command=$2 stop=$3 outcome=$4
second_uid=65533
find_job=(pgrep --oldest --exact --runstates "D,R,S" observed-job)

fail() {
	echo "$*" >&2
	exit 1
}

await() {
	local deadline=$((SECONDS + 180))
	until "$@"; do
		((SECONDS < deadline)) || fail "timed out waiting for: $*"
		sleep 0.2
	done
}

job_runs() { "${find_job[@]}" >/dev/null; }
job_is_gone() { ! job_runs; }
second_has_run() { [ -s "$dir/second" ]; }
second_has_asked() { second_has_run || [[ $(ticketing inspect "$key") =~ waiters\ +1 ]]; }

start_first() {
	local limit='timeout -v -k 1s 1h'
	case $stop:$command in
	timeout:ticketing*) command=${command/ -- / -- $limit } ;;
	timeout:*) command="$limit $command" ;;
	lost-lease:*) command=${command/lock $key/lock $key --lease=8s} ;;
	esac
	# Bash makes a background command ignore SIGINT, which env undoes.
	setsid env --default-signal sh -c "exec $command" </dev/null >"$dir/first" 2>&1 &
	first=$!
}

start_second() {
	setpriv --reuid=$second_uid --regid=app --clear-groups ticketing lock "$key" --wait=3m -- \
		sh -c 'if "$@" >/dev/null; then echo overlap; else echo alone; fi' sh "${find_job[@]}" >"$dir/second" &
	second=$!
}

# Cuts off all clients on this machine and in its containers, except for the second lock.
partition() {
	nft -f - <<-END
		table inet partition {
			chain host { type filter hook output priority 0; tcp dport 5225 meta skuid != $second_uid drop; }
			chain containers { type filter hook prerouting priority 0; tcp dport 5225 iifname "podman*" drop; }
		}
	END
}

stop_first() {
	case $stop in
	Ctrl-C) kill -INT -- "-$first" ;;
	SIGTERM | SIGKILL) kill -s "$stop" "$first" ;;
	timeout) kill -ALRM "$(pgrep --session "$first" --oldest --exact timeout)" ;; # as its timer does
	lost-lease) partition ;;
	*) fail "unknown stop: $stop" ;;
	esac
}

# The pause outlasts the SIGKILL of timeout, and gives a wrong release time to show.
want_key_kept() {
	sleep 2
	job_runs || fail "the job is gone"
}

want_second() {
	wait "$second"
	[ "$(cat "$dir/second")" = "$1" ] || fail "the second lock reports \"$(cat "$dir/second")\", want \"$1\""
}

dir=$(mktemp -d)
trap 'cat "$dir/first"' EXIT
start_first
await job_runs
job_dir=/proc/$("${find_job[@]}")/cwd
start_second
await second_has_asked
stop_first

case $outcome in
overlap)
	want_second overlap
	touch "$job_dir/finish"
	;;
works-on)
	want_key_kept
	[ ! -e "$job_dir/signalled" ] || fail "the job got a signal"
	touch "$job_dir/finish"
	want_second alone
	;;
cleans-up)
	await test -e "$job_dir/signalled"
	want_key_kept
	touch "$job_dir/finish"
	want_second alone
	;;
killed) want_second alone ;;
*) fail "unknown outcome: $outcome" ;;
esac

[ "$stop" != lost-lease ] || nft delete table inet partition
await job_is_gone
wait
