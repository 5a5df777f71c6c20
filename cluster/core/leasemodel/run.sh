#!/usr/bin/env bash
# Installs the pinned z3 into bin/, and runs check.py with these arguments.
set -euo pipefail
cd "$(dirname "$0")"
root=$(cd ../../.. && pwd)
tools=$root/bin/lease-model

# The environment does not run after the repository has moved, or with another version of Python.
if ! cmp -s requirements.txt "$tools/requirements.txt" || ! "$tools/bin/python" -c 'import z3' 2>/dev/null; then
	python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))' &&
		python3 -m venv --clear "$tools" &&
		"$tools/bin/pip" install --quiet --disable-pip-version-check --no-deps --only-binary=:all: -r requirements.txt &&
		cp requirements.txt "$tools" ||
		exec "$root/.ci/skip" "the lease clock's model: z3 cannot be installed; it needs Python 3.15 or newer with venv, and pip must reach PyPI"
fi
exec "$tools/bin/python" -B check.py "$@"
