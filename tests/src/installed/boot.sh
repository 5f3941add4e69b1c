# Boots a Debian with systemd in a lab's node: sh -c boot.sh sh ROOT GROUP SOCKETS
# The guest sees only the node's network, the lab's sockets and its own cgroup.
set -eu
root=$1 group=$2 sockets=$3
echo 0 >"$group/cgroup.procs"
exec unshare --mount --pid --fork --kill-child --uts --ipc --cgroup sh -euc '
    mount --bind "$1" "$1"
    mount --bind "$2" "$1/mnt"
    cd "$1"
    mount -t proc proc proc
    # Keep systemd from changing the sysctls of the host.
    mount --bind proc/sys proc/sys
    mount -o remount,bind,ro proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount -t bpf bpf sys/fs/bpf
    mount -t tmpfs -o mode=755 dev dev
    for device in null zero full random urandom tty; do
        touch "dev/$device"
        mount --bind "/dev/$device" "dev/$device"
    done
    for place in run tmp; do mount -t tmpfs -o mode=755 "$place" "$place"; done
    mkdir run/openvswitch
    mount --move mnt run/openvswitch
    pivot_root . .
    umount --lazy .
    exec env -i container=lab PATH=/usr/sbin:/usr/bin /lib/systemd/systemd
' sh "$root" "$sockets"
