# The first process of a machine of the cluster, in its new namespaces: sh -euc machine.sh sh NAME CLUSTER SOCKETS SCRIPT
# It makes the root file system and the kernel's settings read-only, and then runs SCRIPT. When that ends, the machine ends.
[ $$ = 1 ] || { echo "machine.sh needs namespaces of its own" >&2; exit 1; }
name=$1 cluster=$2 sockets=$3 script=$4
cd /
mount -t tmpfs -o mode=755 run /run
mkdir /run/cluster /run/openvswitch /run/tmp
mount --bind -o ro "$cluster" /run/cluster
mount --bind "$sockets" /run/openvswitch
for place in /var/lib /var/log; do mount -t tmpfs -o mode=755 scratch "$place"; done
mount --bind /run/cluster/hosts /etc/hosts
mount -o remount,bind,ro /

mount -t proc proc /proc
echo "$name" >/proc/sys/kernel/hostname
mount --bind -o ro /proc/sys /proc/sys
# The kubelet insists on these values, and would set them for the whole kernel.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run/tmp)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done

umount --recursive --lazy /sys/fs/cgroup
mount -t sysfs -o ro sysfs /sys
mount -t bpf bpf /sys/fs/bpf
hierarchies=$(cut -d: -f2 /proc/self/cgroup)
if [ -z "$hierarchies" ]; then
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    # A cgroup that hands controllers down may have no process.
    mkdir /sys/fs/cgroup/init
    echo 0 >/sys/fs/cgroup/init/cgroup.procs
else
    mount -t tmpfs -o mode=755 cgroup /sys/fs/cgroup
fi
for controllers in $hierarchies; do
    mkdir "/sys/fs/cgroup/${controllers#name=}"
    case $controllers in name=*) options=none,$controllers ;; *) options=$controllers ;; esac
    mount -t cgroup -o "$options" cgroup "/sys/fs/cgroup/${controllers#name=}"
done
# unshare has cut these mounts off from those outside. Pods need them shared among themselves.
mount --make-rshared /
exec env -i HOME=/run/tmp TMPDIR=/run/tmp PATH=/run/cluster/bin:/usr/sbin:/usr/bin:/sbin:/bin sh -euc "$script" "$name"
