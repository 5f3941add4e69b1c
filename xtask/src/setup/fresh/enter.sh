# Runs a command with a plain Debian as its root: unshare --mount sh enter.sh ROOT FOLDER… -- COMMAND
# The folders are this machine's and have the same paths in there. Mounts end with the last process.
set -eu
root=$1 folder=$PWD
shift
mount --bind "$root" "$root"
for place in dev proc sys; do mount --rbind "/$place" "$root/$place"; done
for place in run tmp; do mount -t tmpfs -o mode=1777 "$place" "$root/$place"; done
while [ "$1" != -- ]; do
    mkdir -p "$root$1"
    mount --rbind "$1" "$root$1"
    shift
done
shift
# Use pivot_root: `ip -n` changes mounts, which fails in a plain chroot.
cd "$root"
pivot_root . .
umount --lazy .
cd "$folder"
exec "$@"
