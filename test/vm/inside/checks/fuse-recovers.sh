# The disk of the instances is mounted late. quarry-fuse waits for it, and the doctor reports a service that is off.
use_lazy_files
umount --lazy --quiet $INSTANCES/_base/quarry/lazy
systemctl stop quarry-fuse
expect 'the doctor warns' not answers quarry doctor --quick
expect '... and names the service' says quarry-fuse
expect '... beside AppArmor' says AppArmor

mv $INSTANCES $INSTANCES.away
systemctl start --no-block quarry-fuse
expect 'quarry-fuse tries again' within 60 has_restarted quarry-fuse
expect '... after a pause' test "$(restarts quarry-fuse)" -le 2
mv -T $INSTANCES.away $INSTANCES
expect 'it runs when the directory is back' within 60 systemctl is-active -q quarry-fuse
expect 'the doctor has no warning' answers quarry doctor --quick
