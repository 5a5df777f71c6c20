#!/bin/sh
# The job that stop-job.sh observes. It works until the file "finish" appears in its directory. A signal only
# makes it create the file "signalled", so it stands for a job whose cleanup takes as long as the test likes.
cd "$(mktemp -d)" || exit
exec >/dev/null 2>&1 # its client may be gone
trap ': >signalled' HUP INT TERM
printf observed-job >/proc/self/comm
until [ -e finish ]; do sleep 0.2; done
