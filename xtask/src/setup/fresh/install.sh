# Bootstraps a minimal Debian: sh install.sh ROOT PACKAGES, a folder of .deb files.
set -eu
root=$1 packages=$2
for folder in bin lib lib64 sbin; do
    mkdir -p "$root/usr/$folder"
    ln -s "usr/$folder" "$root/$folder"
done
# Unpack the files first, so that dpkg can run in the root. dpkg then installs them in order.
for package in "$packages"/*.deb; do
    dpkg-deb --fsys-tarfile "$package" | tar -C "$root" --keep-directory-symlink -xpf -
done
mkdir "$root/packages"
cp "$packages"/*.deb "$root/packages/"
chroot "$root" env PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive \
    sh -c 'dpkg --force-depends --force-unsafe-io --install /packages/*.deb'
rm -r "$root/packages"
printf '127.0.0.1 localhost\n::1 localhost\n' >"$root/etc/hosts"
