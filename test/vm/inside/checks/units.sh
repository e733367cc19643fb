# The services work with real cgroups, and with this kernel's Landlock.
expect 'quarry-standby runs' systemctl is-active -q quarry-standby
for unit in seeder node writer fuse; do
  expect "quarry-$unit runs, and has not restarted" test "$(systemctl show -P ActiveState,NRestarts quarry-$unit | sort | xargs)" = '0 active'
done
expect 'the limit on memory applies' grep -qx $((3 << 30)) /sys/fs/cgroup/quarry.slice/quarry-node.service/memory.max
if grep -q landlock /sys/kernel/security/lsm; then
  expect 'the node cannot read the disks of instances' logged 'cannot read the disks of instances'
  expect 'the sandbox converts a compressed image' is_seeded compressed
else
  expect 'the node logs that it can read the disks of instances' logged 'cannot hide the disks'
fi
