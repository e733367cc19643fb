# After a node has transferred 2 GiB, its cgroup is full of page cache. Reading a sparse file from inside that cgroup
# reproduces this quickly.
# This check assumes that an earlier one has shelved and unshelved an instance.
cgroup=/sys/fs/cgroup/quarry.slice/quarry-node.service
truncate -s 2G /var/tmp/sparse
(echo $BASHPID > $cgroup/cgroup.procs; exec dd if=/var/tmp/sparse of=/dev/null bs=1M status=none)
grep -E '^(anon|file) ' $cgroup/memory.stat | show
expect 'doctor reports no warnings on the node' capture quarry doctor
expect 'doctor reports no warnings on the seeder' run_seeder_doctor
capture quarry status
expect 'status reports a healthy host' output_matches 'is healthy'
rm /var/tmp/sparse
