# These functions stand in for the machines of deploy.md. A machine is a loopback address, and a directory of that name
# in which /etc/pairdb is etc.

scp() {
  local to=${!#}
  mkdir -p "machines/${to%:}"
  cp "${@:1:$#-1}" "machines/${to%:}"
}

ssh() (
  machine=$1
  mkdir -p "machines/$machine"
  cd "machines/$machine"
  HOME=$PWD
  unset "${!COORDINATOR_@}"
  line=${2//\/etc\/pairdb/etc}
  eval "${line/-listen :/-listen $machine:}"
)

sudo() {
  [ "$1" != -u ] || shift 2
  "$@"
}

setting() { sed -n "s|/etc/pairdb|etc|; s|/usr/local/bin/||; s|^$1=-\?||p" etc/pairdb.service; }

# systemctl starts the unit's command with only the files and variables that the unit names.
systemctl() {
  if [ "$1" = restart ] || [ "$1" = disable ]; then
    kill "$(cat pid)"
    flock pid rm pid # The process holds the lock until it ends.
  fi
  [ "$1" != disable ] || return 0
  [ ! -e pid ] || return 0
  export CREDENTIALS_DIRECTORY=$PWD/credentials
  mkdir -p credentials
  for credential in $(setting LoadCredential); do cp "${credential#*:}" "credentials/${credential%:*}"; done
  # Real machines listen on all interfaces, and have a disk each.
  sed -i "s|listen = \".*:|listen = \"$machine:|; s|:9090|:$OPS_PORT|; s|^data_dir.*|data_dir = \"data\"|" \
    credentials/pairdb.hcl
  set -a
  [ ! -e "$(setting EnvironmentFile)" ] || . "$(setting EnvironmentFile)"
  exec 9>pid
  flock 9
  eval "$(setting ExecStart) >>log 2>&1 &"
  echo $! >&9
}

# The test downloads nothing: its Python has the dependencies of the client.
pip() { export PYTHONPATH=$2/src PYTHONDONTWRITEBYTECODE=1; }
python3() { command "${PAIRDB_TEST_PYTHON:-python3}" "$@"; }
