# Nova's instances directory is on NFS, where root has no privileges (root_squash).
systemctl start nfs-server
expect_gateway_only nfs 'is on NFS' -t nfs 10.9.0.1:/srv/instances
