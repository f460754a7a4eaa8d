apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
# Nothing outside the world can reach this network.
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
# Stop rather than change a setting of the kernel.
protectKernelDefaults: true
# Root may lack CAP_SYS_RESOURCE.
featureGates: { KubeletInUserNamespace: true }
oomScoreAdj: 0
clusterDNS: [10.77.0.1]
clusterDomain: cluster.local
resolvConf: ""
makeIPTablesUtilChains: false
volumePluginDir: /var/lib/kubelet/volumeplugins
# There is no registry, so an image that is collected could not be pulled again.
imageGCHighThresholdPercent: 100
evictionHard: { memory.available: "0%", nodefs.available: "0%", imagefs.available: "0%", nodefs.inodesFree: "0%" }
