# Only agents on the hosts of DPUs, which observe: for hosts whose DPUs are in another cluster.
tags:
  neighsteer-node: false
  neighsteer-dpu: false
  neighsteer-dpu-host: true
