# An unshelved snapshot's base file is a symlink until the snapshot is deleted from Glance. A new instance created from
# the snapshot opens that symlink.
mark
image=$(seeded snapshot) guest=$(new_id) other=$(new_id)
nova spawn "$guest" "$image" > /dev/null
snapshot=$(change_and_shelve "$guest" "$image")
base=$(nova spawn "$guest" "$snapshot" "$image" keeps-snapshot)
expect 'the base file of the snapshot is a symlink' test -L "$base"
expect 'the unshelved guest starts' start_guest "$guest"
stop_guest "$guest"
nova spawn "$other" "$snapshot" > /dev/null
# This start succeeds only if the file is complete by then.
if start_guest "$other"; then stop_guest "$other"; else echo '      | The first attempt to start the new instance failed.'; fi
expect 'the complete file replaces the symlink' within 90 test ! -L "$base"
expect 'the new instance starts once the file is complete' start_guest "$other"
expect 'the new instance reads the data in the snapshot' reads "$other" 8M 0x5a
stop_guest "$other"
denials
