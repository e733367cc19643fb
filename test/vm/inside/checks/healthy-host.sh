# A node that has moved 2 GiB has a cgroup full of page cache. Reading a sparse file in that cgroup is the quick way there.
# An earlier check has shelved and unshelved an instance.
cgroup=/sys/fs/cgroup/quarry.slice/quarry-node.service
truncate -s 2G /var/tmp/sparse
(echo $BASHPID > $cgroup/cgroup.procs; exec dd if=/var/tmp/sparse of=/dev/null bs=1M status=none)
grep -E '^(anon|file) ' $cgroup/memory.stat | show
expect 'the doctor has no warning on the node' answers quarry doctor
expect '... and none on the seeder' examine_seeder
answers quarry status
expect 'the status is healthy' says 'is healthy'
rm /var/tmp/sparse
