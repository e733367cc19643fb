# Nova's instances directory is on a file system without POSIX ACLs.
expect_gateway_only no-acls 'does not support POSIX ACLs' -t ramfs ramfs
