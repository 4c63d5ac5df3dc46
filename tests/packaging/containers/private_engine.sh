#!/usr/bin/env bash
# Runs a command beside a private Docker engine, as root on Debian 12: private_engine.sh COMMAND [ARGUMENT...]
#
# The engine and the command share new namespaces for the network, mounts and processes. Published ports are therefore at
# localhost, there is no route out, the machine's firewall stays as it is, and all containers end with the command.
#
# The command gets `docker`, `docker compose`, and an image of Debian 13 that stands in for python:3.14-slim. If KLAMM_COMPILE
# is set and not 0, it also gets python:3.14, which has a compiler. The first run makes these from Debian's packages and
# conda-forge's Python, for which it needs micromamba. It keeps them in ~/.cache/klamm/engine. Everything else is removed at
# the end. The exit code is that of the command.
set -euo pipefail

cache=$HOME/.cache/klamm/engine
tags=(3.14-slim)
[ "${KLAMM_COMPILE:-0}" = 0 ] || tags+=(3.14)

fill_cache() (
  cd "$folder"
  export DEBIAN_FRONTEND=noninteractive
  local install=(apt-get install -qq --no-install-recommends --no-upgrade)
  apt-get update -qq
  "${install[@]}" debootstrap iproute2 iptables libdevmapper1.02.1 libseccomp2
  unshare --mount debootstrap --variant=minbase trixie base
  cp /etc/hosts base/etc/

  # The engine is only unpacked, because installing it would start a daemon for the whole machine.
  apt-get download -qq docker.io containerd runc tini
  chroot base apt-get download -qq docker-compose # Debian 12 has only version 1
  for package in *.deb base/*.deb; do
    dpkg-deb --extract "$package" "$cache"
    rm "$package"
  done

  # Python stays in a folder of its own. Otherwise, ldconfig would give its libraries to Debian's programs.
  micromamba create --quiet --yes --override-channels --channel conda-forge \
    --prefix "$folder/python/usr/local" --relocate-prefix /usr/local python=3.14 pip
  rm -rf python/usr/local/{conda-meta,man,share/{doc,info,man},lib/*.a}

  chroot base "${install[@]}" ca-certificates curl netbase tzdata wget
  save_base 3.14-slim
  if [ "${tags[-1]}" = 3.14 ]; then
    chroot base "${install[@]}" gcc libc6-dev
    save_base 3.14
  fi
)

# The real images have no bytecode either.
save_base() {
  tar --create --file "$cache/unfinished.tar" --directory base \
    --exclude={__pycache__,./etc/hosts,./var/cache/apt,./var/lib/apt,./usr/local,./usr/share/{doc,locale,man}} .
  tar --append --file "$cache/unfinished.tar" --directory python --exclude=__pycache__ ./usr/local
  mv "$cache/unfinished.tar" "$cache/$1.tar"
}

run_beside_engine() {
  ip link set lo up
  mount -t tmpfs tmpfs /run # containerd has fixed paths there
  unset "${!DOCKER_@}"
  export PATH=$cache/usr/bin:$cache/usr/sbin:$PATH DOCKER_HOST=unix:///run/docker.sock DOCKER_CONFIG=$folder
  ln -s "$cache/usr/libexec/docker/cli-plugins" "$folder/"

  # Without this setting, the engine would write a key to /etc/docker.
  echo "{\"deprecated-key-path\": \"$folder/key.json\"}" > "$folder/daemon.json"
  dockerd --config-file "$folder/daemon.json" --data-root "$folder/data" --cgroup-parent "/${folder##*/}" &> "$folder/log" &
  until docker version &> /dev/null; do
    if ! kill -0 $! 2> /dev/null || [ $SECONDS -gt 120 ]; then
      cat "$folder/log" >&2
      exit 1
    fi
    sleep 0.5
  done

  for tag in "${tags[@]}"; do
    docker import --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' "$cache/$tag.tar" "python:$tag" > /dev/null
  done
  "$@"
}

clean_up() {
  # When the first process of the namespace ends, the kernel ends all others. Only then does unshare return.
  for job in $(jobs -pr); do
    xargs --no-run-if-empty kill -KILL < "/proc/$job/task/$job/children" || true
  done
  wait
  find /sys/fs/cgroup/{,*/}"${folder##*/}" -depth -type d -delete 2> /dev/null || true
  rm -rf --one-file-system "$folder"
}

folder=$(mktemp -d -t klamm-engine-XXXXXX)
trap clean_up EXIT

mkdir -p "$cache"
{
  flock 9
  [ -f "$cache/${tags[-1]}.tar" ] || fill_cache >&2
} 9> "$cache/lock"

# The command runs in the background, because bash would not handle a signal until it had ended.
unshare --net --mount --pid --fork --kill-child --mount-proc \
  bash -euc "$(declare -p cache folder tags; declare -f run_beside_engine); run_beside_engine \"\$@\"" bash "$@" <&0 &
wait $!
