"""No test, and no child of one, inherits variables that may name a real cluster."""

import os

for name in "TICKETING_ADDR", "AUTH_SECRET", "AUTH_SECRET_FILE":
    os.environ.pop(name, None)
for name in "TICKETING_TLS_CA", "TICKETING_TLS_CERT", "TICKETING_TLS_KEY":
    os.environ.pop(name, None)
