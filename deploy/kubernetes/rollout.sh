#!/bin/sh
# Replaces the pods of cluster.yaml one at a time, without losing the quorum.
#
#   rollout.sh MANIFEST   applies a changed cluster.yaml
#   rollout.sh            restarts the pods, so that they read new secrets and settings
#
# NAMESPACE defaults to that of kubectl's context. TIMEOUT (600) is the seconds to wait for each pod.
#
# Kubernetes' own rolling update deletes a ready pod even while another one is unready, and ignores
# the disruption budget. So this script turns it off, and evicts the pods, which the budget guards.
# If the script fails, rolling updates stay off until it is run again and succeeds.
set -eu

timeout=${TIMEOUT:-600}
case $timeout in *[!0-9]*) echo "TIMEOUT is \"$timeout\": must be a number of seconds" >&2; exit 2 ;; esac
if [ $# -gt 1 ] || { [ $# = 1 ] && [ ! -f "$1" ]; }; then
	echo "usage: rollout.sh [MANIFEST], where MANIFEST is a file" >&2
	exit 2
fi
if [ $# = 1 ] && grep -q '^[^#]*updateStrategy' "$1"; then
	echo "$1 sets updateStrategy, which would start a rolling update: remove it" >&2
	exit 2
fi

namespace=$(kubectl get statefulset ticketing ${NAMESPACE:+--namespace="$NAMESPACE"} -o 'jsonpath={.metadata.namespace}')
k() { kubectl --namespace="$namespace" "$@"; }
field() { k get statefulset ticketing -o "jsonpath={$1}"; }
strategy() {
	k patch statefulset ticketing --type=merge -p "{\"spec\": {\"updateStrategy\": {\"type\": \"$1\", \"rollingUpdate\": null}}}" >/dev/null
}
evict() {
	echo "{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$1\"}}" |
		{ k create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" -f - >/dev/null; } 2>&1
}

# If the last manifest had a strategy, applying one without it would turn rolling updates on again.
if k apply view-last-applied statefulset/ticketing 2>/dev/null | grep -q '^  updateStrategy'; then
	k apply view-last-applied statefulset/ticketing |
		k patch --local -f - --type=merge -p '{"spec": {"updateStrategy": null}}' -o json |
		k apply set-last-applied -f - >/dev/null
fi
strategy OnDelete
if [ $# = 1 ]; then k apply -f "$1"; else k rollout restart statefulset/ticketing; fi
k wait statefulset/ticketing --timeout=60s --for="jsonpath={.status.observedGeneration}=$(field .metadata.generation)" >/dev/null
revision=$(field .status.updateRevision)
replicas=$(field .spec.replicas)

deadline=$(($(date +%s) + timeout))
while :; do
	pods=$(k get pods -l app=ticketing --no-headers -o 'custom-columns=NAME:.metadata.name,REVISION:.metadata.labels.controller-revision-hash,READY:.status.conditions[?(@.type=="Ready")].status,DELETED:.metadata.deletionTimestamp' |
		awk '$4 == "<none>"')
	ready=$(echo "$pods" | awk '$3 == "True" { n++ } END { print n + 0 }')
	# An unready pod goes first: it costs no vote, and the change may be what repairs it.
	next=$(echo "$pods" | awk -v new="$revision" -v all=$((ready >= replicas)) 'NF && $2 != new && (all || $3 != "True") { pod = $1 } END { print pod }')
	why="$ready of $replicas pods are ready"
	if [ -n "$next" ]; then
		if why=$(evict "$next"); then
			echo "replacing $next"
			deadline=$(($(date +%s) + timeout))
			continue
		fi
	elif [ "$ready" -ge "$replicas" ]; then
		break
	fi
	if [ "$(date +%s)" -ge "$deadline" ]; then
		echo "timed out after $timeout s: $why" >&2
		echo "Repair the unready pod, or go back to the previous manifest, with another run of this script." >&2
		exit 1
	fi
	sleep 1
done
strategy RollingUpdate
echo "all $replicas pods are ready and up to date"
