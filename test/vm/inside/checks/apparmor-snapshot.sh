# The base file of an unshelved snapshot is a link until Glance deletes the snapshot. A new instance from it opens that link.
mark
image=$(seeded snapshot) guest=$(new_id) other=$(new_id)
nova spawn "$guest" "$image" > /dev/null
snapshot=$(change_and_shelve "$guest" "$image")
base=$(nova spawn "$guest" "$snapshot" "$image" keeps-snapshot)
expect 'the base file of the snapshot is a link' test -L "$base"
expect 'the unshelved guest starts' start_guest "$guest"
stop_guest "$guest"
nova spawn "$other" "$snapshot" > /dev/null
# This start succeeds only if the file is complete by then.
if start_guest "$other"; then stop_guest "$other"; else echo '      | The first start of a new instance has failed.'; fi
expect 'the complete file replaces the link' within 90 test ! -L "$base"
expect 'the new instance then starts' start_guest "$other"
expect '... and reads the snapshot' reads "$other" 8M 0x5a
stop_guest "$other"
denials
