# quarry-fuse waits for an instances directory that is mounted late, and "quarry doctor" reports the stopped service.
use_lazy_files
umount --lazy --quiet $INSTANCES/_base/quarry/lazy
systemctl stop quarry-fuse
expect 'doctor warns while quarry-fuse is stopped' not capture quarry doctor --quick
expect 'doctor mentions quarry-fuse' output_matches quarry-fuse
expect 'doctor also mentions AppArmor' output_matches AppArmor

mv $INSTANCES $INSTANCES.moved
systemctl start --no-block quarry-fuse
expect 'quarry-fuse retries while the directory is missing' within 60 has_restarted quarry-fuse
expect 'quarry-fuse pauses between retries' test "$(restarts quarry-fuse)" -le 2
mv -T $INSTANCES.moved $INSTANCES
expect 'quarry-fuse starts once the directory is restored' within 60 systemctl is-active -q quarry-fuse
expect 'doctor reports no warnings' capture quarry doctor --quick
