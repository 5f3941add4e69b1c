#!/bin/sh
# The CNI plugin. The lab has wired its pods already, so this only reports their address.
case $CNI_COMMAND in
ADD) echo '{"cniVersion":"0.3.1","interfaces":[{"name":"'"$CNI_IFNAME"'"}],"ips":[{"version":"4","interface":0,"address":"10.100.0.2/16"}]}' ;;
VERSION) echo '{"cniVersion":"0.3.1","supportedVersions":["0.3.1"]}' ;;
esac
