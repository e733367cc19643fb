# Nova's instances are on a file system without POSIX ACLs.
expect_quiet_gateway no-acls 'has no POSIX ACLs' -t ramfs ramfs
