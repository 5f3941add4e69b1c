#!/bin/busybox sh
# The VM's init, in the initramfs: mounts the host's files read-only under a tmpfs overlay, and
# switches to that root.
export PATH=/bin
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
while read -r module; do insmod "/modules/$module"; done </order

mount -t 9p -o ro,trans=virtio,version=9p2000.L,msize=512000,cache=loose host /lower || exec sh
mount -t tmpfs -o mode=755 tmpfs /upper
mkdir /upper/above /upper/work
mount -t overlay -o lowerdir=/lower,upperdir=/upper/above,workdir=/upper/work overlay /new
for place in proc sys dev; do mount --move "/$place" "/new/$place"; done
# Hide the host's /run.
mount -t tmpfs -o mode=755 tmpfs /new/run
cp /guest.sh /settings /new/run/
# Frequently used programs come with the initramfs. Over 9p, library lookups make a program twenty
# times slower, and copying it takes longer than many tests.
. /settings
for tree in $TREES; do mount --bind "/copies/$tree" "/new$TARGET/trees/$tree"; done
mount --bind /copies/share "/new$SHARE"
# A guest of another architecture brings all its programs. They are Debian 13's, so they also stand
# for that release's tree of OVN.
programs=/copies/root
if [ -d "$programs" ]; then
    for dir in bin lib sbin; do mount --bind "$programs/usr/$dir" "/new/usr/$dir"; done
    tree=/new/run/trees/trixie
    mkdir -p "$tree" "$programs/wrappers"
    mount --bind "$programs" "$tree"
    (cd "$tree/wrappers" && ln -s ../usr/*bin/ov[ns]* ../usr/lib/openvswitch-switch/ovs-vswitchd .)
fi
# Switch roots by hand, because switch_root would delete these copies.
cd /new
mount --move . /
exec chroot . /bin/sh /run/guest.sh
