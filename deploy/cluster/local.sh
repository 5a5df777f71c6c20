#!/bin/sh
# Three nodes on one machine, to try a cluster out:
#
#   make cluster                 starts n1, n2 and n3; Ctrl-C ends them
#   deploy/cluster/local.sh n2   starts one of them again, in the foreground
#
# All are at HOST (127.0.0.1): clients on 5225, 5226 and 5227, the HTTP API on 5270 to 5272
# (only if HOST is a loopback address, because it needs TLS elsewhere), the admin endpoints
# on 5280 to 5282, the ports for the other nodes on 5290 to 5292. DIR is where the
# data goes (./cluster-data), BIN the program (bin/ticketing). Other settings, such
# as AUTH_SECRET_FILE, are taken from the environment by all three.
set -eu

bin=${BIN:-bin/ticketing}
dir=${DIR:-cluster-data}
host=${HOST:-127.0.0.1}
nodes="n1 n2 n3"

[ -x "$bin" ] || { echo "$bin is not there: make build" >&2; exit 1; }

is_loopback() { case $host in 127.* | localhost | '[::1]') ;; *) false ;; esac; }

# client NODE, http NODE and admin NODE print where a node listens.
client() { echo "$host:$((5224 + ${1#n}))"; }
http() { ! is_loopback || echo "$host:$((5269 + ${1#n}))"; }
admin() { echo "$host:$((5279 + ${1#n}))"; }

# settings NODE prints the settings of a node, one a line. The empty STATE_DIR
# lets it start although a single server has used its port.
settings() {
	cat <<-END
		LISTEN_ADDR=$(client "$1")
		HTTP_ADDR=$(http "$1")
		ADMIN_ADDR=$(admin "$1")
		CLUSTER_NODE_ID=$1
		CLUSTER_NAME=local
		CLUSTER_PEERS=n1=$host:5290,n2=$host:5291,n3=$host:5292
		CLUSTER_DATA_DIR=$dir/$1
		STATE_DIR=
	END
}

if [ $# = 1 ]; then
	case " $nodes " in *" $1 "*) ;; *) echo "there is no $1, only $nodes" >&2; exit 2 ;; esac
	mkdir -p "$dir"
	# Settings have no spaces but where DIR has, which IFS keeps together.
	IFS='
'
	# shellcheck disable=SC2046 # one argument a line
	exec env $(settings "$1") "$bin" serve
fi
[ $# = 0 ] || { echo "usage: $0 [NODE]" >&2; exit 2; }

mkdir -p "$dir"
pids=
stop() {
	trap '' INT TERM
	# shellcheck disable=SC2086 # one argument a process
	[ -z "$pids" ] || kill $pids 2>/dev/null || true
	wait
	echo "all nodes have ended; their data stays in $dir"
}
trap 'stop; exit 0' INT TERM

admins='' clients=''
for node in $nodes; do
	BIN=$bin DIR=$dir HOST=$host "$0" "$node" >>"$dir/$node.log" 2>&1 &
	pids="$pids $!"
	echo "$node: process $!, clients $(client "$node"), dashboard http://$(admin "$node"), log $dir/$node.log"
	admins=$admins,$(admin "$node")
	clients=$clients,$(client "$node")
done
admins=${admins#,} clients=${clients#,}

until "$bin" cluster status --json --admin-addr="$admins" 2>/dev/null | grep -q '"serving": true'; do
	for pid in $pids; do
		kill -0 "$pid" 2>/dev/null && continue
		echo "a node has exited; the last log lines of each:" >&2
		for node in $nodes; do tail -n 1 "$dir/$node.log" >&2; done
		stop
		exit 1
	done
	# Beyond loopback, a new cluster waits for this order. One that has data refuses it.
	is_loopback || "$bin" cluster init --timeout=1s --admin-addr="$admins" >/dev/null 2>&1 || true
	sleep 0.1
done

cat <<END

A leader is there. In another terminal:

  $bin cluster status --admin-addr=$admins
  $bin lock hello --addr=$clients -- sh -c 'echo "token \$TICKETING_TOKEN"; sleep 5'
  $bin cluster transfer --admin-addr=$admins
  $bin bench --addr=$clients --duration=5s
END
[ -z "$(http n1)" ] || echo "  curl http://$(http n1)/v1/acquire --json '{\"key\": \"hello-http\", \"wait_seconds\": 60}'"
cat <<END

Kill a node and start it again:  kill -9 PROCESS;  $0 NODE
Ctrl-C here ends all three. The data is in $dir: the next start goes on with it.
END
# A node that is killed leaves the others running, and this script waiting.
wait
