#!/bin/bash
# Runs a command beside a real Kubernetes of one node, and removes that afterwards.
#
#     node.sh [--image FILE.tar]... [--stand-in IMAGE PROGRAM]... -- COMMAND [ARGUMENT]...
#
# Nothing can be pulled. FILE.tar comes from `docker save`, and a stand-in has only a shell and one static program.
#
# The command gets kubectl, helm, KUBECONFIG and KLAMM_TEST_KUBECONFIG. It runs on the node, 10.200.0.1, where it reaches
# node ports, services and pods, but nothing else. Its exit code is passed on.
#
# It needs root on Debian 12 with cgroup v1, and micromamba; `node.sh --check` only checks that. KUBERNETES_TOOLS names
# a folder that keeps the programs between runs, and KUBERNETES_LOGS one for the logs of the components.
#
# Everything lives in its own namespaces for the network, mounts, processes and cgroups, and the machine's settings are
# read-only there. Network policies are stored but not enforced, and volumes have no size limit.
set -euo pipefail

NODE=10.200.0.1
PODS=10.201.0.0/24
SERVICES=10.202.0.0/24
API_SERVICE=10.202.0.1
VOLUMES=150 # A volume is used only once.

say() { echo "node.sh: $*" >&2; }

check_machine() {
    if [ "$(id -u)" = 0 ] && grep -qsx VERSION_CODENAME=bookworm /etc/os-release &&
        [ "$(stat -f -c %T /sys/fs/cgroup)" != cgroup2fs ] && command -v micromamba >/dev/null; then
        return
    fi
    say "a private Kubernetes needs root on Debian 12, cgroup v1 and micromamba. Use kind instead: see tests/README.md."
    exit 2
}

install_tools() {
    if ! { command -v ip && command -v iptables && command -v openssl && command -v ps; } >/dev/null; then
        apt-get update -qq
        apt-get install -qq --yes --no-install-recommends iproute2 iptables openssl procps
    fi
    [ -e "$TOOLS/complete" ] && return
    mkdir -p "$TOOLS/debian"
    micromamba create --quiet --yes --prefix "$TOOLS/conda" --override-channels --channel conda-forge \
        kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0 etcd=3.4.16 coredns=1.8.4
    apt-cache show containernetworking-plugins >/dev/null 2>&1 || apt-get update -qq
    # They are only unpacked, because installing containerd would start it as a service.
    (cd "$TOOLS/debian" && apt-get download -qq containerd runc containernetworking-plugins busybox-static)
    for package in "$TOOLS"/debian/*.deb; do dpkg --extract "$package" "$TOOLS/debian"; done
    touch "$TOOLS/complete"
}

# Prints a new folder below our own cgroup for each hierarchy, so that the limits of the caller still apply.
cgroup_folders() {
    local controllers path mount
    while IFS=: read -r _ controllers path; do
        if [ -n "$controllers" ]; then
            mount=$(findmnt --first-only -n -o TARGET -t cgroup -O "$controllers") || continue
        else
            mount=$(findmnt --first-only -n -o TARGET -t cgroup2) || continue
        fi
        echo "$mount${path%/}/${STATE##*/}"
    done </proc/self/cgroup
}

clean_up() {
    set +e
    # When the first process of a process namespace ends, the kernel ends all others in it.
    [ -n "$child" ] && kill -KILL "$child" 2>/dev/null && wait "$child" 2>/dev/null
    for folder in $cgroups; do
        for _ in $(seq 60); do
            [ -d "$folder" ] || break
            find "$folder" -depth -type d -delete 2>/dev/null || sleep 0.5
        done
    done
    rm -rf --one-file-system "$STATE"
}

outside() {
    check_machine
    STATE=$(mktemp -d /tmp/kubernetes-node.XXXXXX)
    TOOLS=$(realpath -m "${KUBERNETES_TOOLS:-$STATE/tools}")
    LOGS=$(realpath -m "${KUBERNETES_LOGS:-$STATE/logs}")
    export STATE TOOLS LOGS
    child='' cgroups=$(cgroup_folders)
    trap clean_up EXIT
    trap 'exit 143' TERM INT HUP
    mkdir -p "$LOGS"
    install_tools >&2
    (
        for folder in $cgroups; do
            mkdir "$folder"
            for file in cpuset.cpus cpuset.mems; do
                if [ -e "$folder/$file" ]; then cat "$folder/../$file" >"$folder/$file"; fi
            done
            # On a busy machine, the whole cluster would otherwise get the processor time of one process.
            if [ -e "$folder/cpu.shares" ]; then echo $((10 * 1024)) >"$folder/cpu.shares"; fi
            echo $BASHPID >"$folder/cgroup.procs"
        done
        exec unshare --net --mount --uts --ipc --cgroup --pid --fork --kill-child --mount-proc bash "$0" --inside "$@"
    ) <&0 &
    child=$!
    local code=0
    wait $child || code=$?
    child=''
    exit $code
}

isolate() {
    local hierarchies target type options setting
    hierarchies=$(findmnt -rn -o TARGET,FSTYPE,FS-OPTIONS -t cgroup,cgroup2)
    umount --recursive --lazy /sys
    mount -t sysfs -o ro sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    # Mounted again in a cgroup namespace, each hierarchy shows only our own subtree.
    while read -r target type options; do
        mkdir -p "$target"
        mount -t "$type" -o "$options" "$type" "$target"
    done <<<"$hierarchies"

    # Only the settings of our own network can be written. The kubelet insists on six others, and gets plain files.
    mount --bind /proc/sys /proc/sys
    mount --bind /proc/sys/net /proc/sys/net
    mount -o remount,bind,ro /proc/sys
    for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
        kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
        cat "/proc/sys/$setting" >"$STATE/${setting##*/}"
        mount --bind "$STATE/${setting##*/}" "/proc/sys/$setting"
    done

    # The components have some fixed paths in these folders.
    for target in /run /var/lib /var/log; do
        mkdir -p "$STATE/root$target"
        mount --bind "$STATE/root$target" "$target"
    done
    # The command finds services by name, as a pod does.
    printf 'nameserver %s\nsearch svc.cluster.local cluster.local\noptions ndots:5\n' $NODE >"$STATE/resolv.conf"
    if [ -e /etc/resolv.conf ]; then
        mount --bind "$STATE/resolv.conf" /etc/resolv.conf
    elif [[ $(realpath -m /etc/resolv.conf) = /run/* ]]; then
        install -D "$STATE/resolv.conf" "$(realpath -m /etc/resolv.conf)"
    fi
    mount --make-rshared / # unshare has already cut these mounts off from those of the machine.

    hostname node
    ip link set lo up
    ip link add node type bridge
    ip address add $NODE/24 dev node
    ip link set node up
    ip route add $SERVICES dev node
    echo 1 >/proc/sys/net/ipv4/ip_forward
}

start() { "$@" >"$LOGS/$1.log" 2>&1 </dev/null & }

wait_for() {
    local deadline=$((SECONDS + 240))
    until "$@" >/dev/null 2>&1; do
        if [ $SECONDS -gt $deadline ]; then
            tail -n 5 "$LOGS"/*.log >&2
            say "gave up waiting for: $*"
            exit 2
        fi
        sleep 1
    done
}

start_control_plane() {
    local token
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >tokens.csv
    openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=kubernetes -keyout key.pem -out certificate.pem \
        -addext "subjectAltName=IP:$NODE,IP:$API_SERVICE,DNS:kubernetes.default.svc" 2>/dev/null
    install -m 600 /dev/stdin "$KUBECONFIG" <<END
apiVersion: v1
kind: Config
clusters: [{name: node, cluster: {server: "https://$NODE:6443", certificate-authority: $STATE/certificate.pem}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: node, context: {cluster: node, user: admin}}]
current-context: node
END
    mkdir etcd
    mount -t tmpfs -o mode=700 tmpfs etcd
    start etcd --data-dir etcd
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $NODE \
        --service-cluster-ip-range $SERVICES --tls-cert-file certificate.pem --tls-private-key-file key.pem \
        --token-auth-file tokens.csv --authorization-mode RBAC --kubelet-preferred-address-types InternalIP \
        --service-account-issuer https://kubernetes.default.svc --service-account-key-file key.pem \
        --service-account-signing-key-file key.pem
    wait_for kubectl get --raw /readyz
    start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
        --root-ca-file certificate.pem --service-account-private-key-file key.pem --flex-volume-plugin-dir "$STATE/flex"
    start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
}

# make_image NAME [PROGRAM]: saves an image with a shell and the program, for start_runtime. By default, it sleeps.
make_image() (
    folder=$(mktemp -d "$STATE/image.XXXXXX")
    install -D --target-directory "$folder/root/bin" "$TOOLS/debian/bin/busybox" "${@:2}"
    cd "$folder"
    # A static program still needs the loader if it is position-independent.
    loader=$(ldd /bin/sh | grep -o '/[^ ]*/ld-[^ ]*')
    install -D "$loader" "root$loader"
    ln -s busybox root/bin/sh
    mkdir -m 1777 root/tmp
    tar -C root -cf layer.tar .
    cat >config.json <<END
{"architecture": "$ARCHITECTURE", "os": "linux", "config": {"Entrypoint": ["/bin/busybox", "sleep", "1000d"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <layer.tar | cut -c-64)"]}}
END
    printf '[{"Config": "config.json", "RepoTags": ["%s"], "Layers": ["layer.tar"]}]' "$1" >manifest.json
    tar -cf image.tar manifest.json config.json layer.tar
)

start_runtime() {
    make_image local.test/pause:1
    mkdir cni
    cat >cni/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "isDefaultGateway": true,
  "hairpinMode": true, "ipam": {"type": "host-local", "subnet": "$PODS"}}]}
END
    cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "local.test/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "$TOOLS/debian/usr/lib/cni", conf_dir = "$STATE/cni"}
END
    start containerd --config containerd.toml
    wait_for ctr version
    for image in "$STATE"/image.*/image.tar "$@"; do ctr --namespace k8s.io images import "$image" >/dev/null; done
}

start_node() {
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$NODE]
clusterDomain: cluster.local
resolvConf: ""
failSwapOn: false
oomScoreAdj: 0
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi}
volumePluginDir: $STATE/flex
END
    start kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip $NODE
    start kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr $PODS --oom-score-adj 0 --conntrack-max-per-core 0 \
        --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
    # Answers live for 30 seconds, as in most clusters. Other names do not exist.
    cat >Corefile <<END
cluster.local in-addr.arpa {
    bind $NODE
    kubernetes {
        kubeconfig $KUBECONFIG node
        ttl 30
    }
    cache 30
}
. {
    bind $NODE
    template ANY ANY {
        rcode NXDOMAIN
    }
}
END
    start coredns -conf Corefile
}

volumes() {
    cat <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
END
    for number in $(seq $VOLUMES); do
        # As on a new disk with ext4.
        mkdir -p "volumes/$number"
        mkdir -m 700 "volumes/$number/lost+found"
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  storageClassName: local
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteOnce]
  local: {path: $STATE/volumes/$number}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}
END
    done
}

inside() {
    local images=()
    ARCHITECTURE=$(dpkg --print-architecture)
    while [ "$1" = --image ]; do images+=("$(realpath "$2")") && shift 2; done
    while [ "$1" = --stand-in ]; do
        make_image "$2" "$3"
        shift 3
    done
    [ "$1" = -- ] && shift
    export PATH=$TOOLS/conda/bin:$TOOLS/debian/usr/bin:$TOOLS/debian/usr/sbin:$PATH:/usr/sbin
    export KUBECONFIG=$STATE/kubeconfig KUBECACHEDIR=$STATE/cache HELM_CACHE_HOME=$STATE/cache
    export KLAMM_TEST_KUBECONFIG=$KUBECONFIG
    unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
    isolate
    pushd "$STATE" >/dev/null
    start_runtime "${images[@]}"
    start_control_plane
    start_node
    volumes | kubectl create --filename - >/dev/null
    wait_for kubectl wait --for condition=Ready node/node
    wait_for kubectl get serviceaccount default
    wait_for getent hosts kubernetes.default
    popd >/dev/null
    say "ready after $SECONDS seconds"
    "$@"
}

if [ $# = 0 ]; then
    say "usage: $0 [--image FILE.tar]... [--stand-in IMAGE PROGRAM]... -- COMMAND [ARGUMENT]..."
    exit 2
elif [ "$1" = --check ]; then
    check_machine
elif [ "$1" = --inside ] && [ $$ = 1 ]; then
    inside "${@:2}"
else
    outside "$@"
fi
