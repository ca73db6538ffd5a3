#!/bin/bash
# httptools 0.9.0: the exception of a callback, even a KeyboardInterrupt, is only the context of the parser's error.
# If the parser runs within an except block, Python replaces that context, and the callback's exception is lost.
# Seen: "KeyboardInterrupt() None" and "LookupError() None".
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
micromamba create -q -y -p "$work/python" -c conda-forge python=3.12 httptools=0.9.0 >/dev/null
seen=$("$work/python/bin/python3" - <<'PYTHON'
import httptools

class Protocol:
    def on_message_begin(self):
        raise KeyboardInterrupt

def parse():
    try:
        httptools.HttpResponseParser(Protocol()).feed_data(b"HTTP/1.1 204 No Content\r\n\r\n")
    except httptools.HttpParserCallbackError as error:
        print(repr(error.__context__), error.__cause__)

parse()
try:
    raise LookupError
except LookupError:
    parse()
PYTHON
)
echo "$seen"
[ "$seen" = $'KeyboardInterrupt() None\nLookupError() None' ]
