# Runs in the VM after init.sh: runs the job, and powers off. This script's output goes to the log,
# and the tests' output to the second serial port.
. /run/settings
export PATH="$PROGRAMS:/usr/sbin:/sbin" HOME=/root LC_ALL=C.UTF-8
# Avoid /tmp, which may contain the host's clone.
mkdir -p /run/tmp /run/netns /run/lock
export TMPDIR=/run/tmp NEIGHSTEER_VM="$KERNEL" CARGO_TARGET_DIR="$TARGET" PROPTEST_RNG_SEED="$SEED"
export NEIGHSTEER_LAB_SECONDS="$LAB_SECONDS"
# The VM has a copy of the newest OVN, but not of the default version.
export NEIGHSTEER_LAB_OVN=newest
case $KERNEL in
# Before Linux 5.11, eBPF maps count as locked memory.
5.10) ulimit -l unlimited ;;
*-arm64) export PATH=/usr/bin:/usr/sbin NEIGHSTEER_TREES=/run/trees NEIGHSTEER_LAB_OVN=25.03 ;;
esac

release=$(uname -r)
mkdir -p /lib/modules
ln -sfn "$KERNEL_DIR/lib/modules/$release" "/lib/modules/$release"
# The kernel loads modules by itself.
command -v modprobe >/proc/sys/kernel/modprobe
mount -t bpf bpf /sys/fs/bpf
mkdir -p /dev/pts /dev/shm
mount -t devpts devpts /dev/pts
mount -t tmpfs tmpfs /dev/shm
ip link set lo up
for module in veth sch_ingress cls_bpf openvswitch; do modprobe "$module"; done
case $TEST in
# aya parses the kernel's 4 MB of BTF at each load, although our programs need none of it. The other tests keep it.
kernel_*) mount --bind /dev/null /sys/kernel/btf/vmlinux ;;
# An ovs-vswitchd 3.1 that starts in a machine's first 10 s loses upcalls.
*) while IFS=. read -r seconds _ </proc/uptime && [ "$seconds" -le 10 ]; do sleep 0.5; done ;;
esac

stty -F "$RESULTS" raw -echo
exec 3>"$RESULTS"
cd "$TESTS" || exit
eval "$COMMAND" </dev/null >&3 2>&1
echo "[end] $?" >&3
times
echo '[done]' >&3
echo o >/proc/sysrq-trigger
sleep 60
