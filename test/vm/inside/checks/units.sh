# The services work with real cgroups, and with this kernel's Landlock.
expect 'quarry-standby is running' systemctl is-active -q quarry-standby
for unit in seeder node writer fuse; do
  expect "quarry-$unit is running and has not restarted" test "$(systemctl show -P ActiveState,NRestarts quarry-$unit | sort | xargs)" = '0 active'
done
expect 'the memory limit applies to the node' grep -qx $((3 << 30)) /sys/fs/cgroup/quarry.slice/quarry-node.service/memory.max
if grep -q landlock /sys/kernel/security/lsm; then
  expect 'the node cannot read instance disks' logged 'instance disks are hidden from this process'
  expect 'the sandbox converts a compressed image' is_seeded compressed
else
  expect 'the node logs that it cannot hide instance disks' logged 'cannot hide instance disks'
fi
