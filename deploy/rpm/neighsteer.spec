Name: neighsteer
Version: @VERSION@
Release: 1
Summary: Heals stale MACs and steers ARP and NDP on OVN-Kubernetes nodes
License: @LICENCES@
Suggests: openvswitch
Requires: libc.so.6(GLIBC_@LIBC@)(64bit) libgcc_s.so.1()(64bit)
AutoReqProv: no

%description
This node agent watches the uplink with an eBPF program, and reports faults
such as a duplicate address. It can heal: if a neighbour changes its MAC
silently, the agent finds the new one. It can also steer: instead of a copy
for the gateway router of every user-defined network, one router gets each ARP
and IPv6 neighbour discovery (NDP) frame, and the others use what it learns.

After `systemctl enable --now neighsteer` it observes until /etc/neighsteer/config.toml says otherwise.

%install
cp -a @ROOT@/etc @ROOT@/usr %{buildroot}
mv %{buildroot}/usr/share/zsh/vendor-completions %{buildroot}/usr/share/zsh/site-functions
find %{buildroot}/usr -type f -printf '/usr/%%P\n' >files
find %{buildroot}/usr/share/doc/neighsteer -mindepth 1 -type d -printf '%%%%dir /usr/share/doc/neighsteer/%%P\n' >>files

%files -f files
%defattr(-,root,root)
%dir /etc/neighsteer
%dir /usr/share/doc/neighsteer
%dir /usr/share/neighsteer
%config(noreplace) /etc/neighsteer/config.toml

%post
if [ "$1" = 1 ]; then
    systemctl --no-reload preset neighsteer.service || true
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
    # A new agent takes over the program, the flows and the rows of the former one.
    systemctl try-restart neighsteer.service || true
fi

%preun
if [ "$1" = 0 ]; then
    systemctl --no-reload disable neighsteer.service || true
    set remove
fi
# The one of the Debian package:
@PRERM@

%postun
if [ "$1" = 0 ]; then
    rm -rf /run/neighsteer
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi
