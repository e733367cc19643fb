# Nova's instances are on NFS, where root has no rights.
systemctl start nfs-server
expect_quiet_gateway nfs 'is on NFS' -t nfs 10.9.0.1:/srv/instances
