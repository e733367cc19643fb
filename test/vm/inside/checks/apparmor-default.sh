# With the settings from the README, an AppArmor-confined guest runs on a whole base file and on a prepared disk.
mark
image=$(seeded base) guest=$(new_id)
base=$(nova spawn "$guest" "$image")
expect 'Quarry places a whole base file' within 10 logged "$image.*placed a base file"
expect 'a guest starts on the whole base file' start_guest "$guest"
expect 'AppArmor confines the guest' is_confined "$guest"
expect 'the guest reads its base file' reads "$guest" 1M
stop_guest "$guest"
snapshot=$(change_and_shelve "$guest" "$image")
nova spawn "$guest" "$snapshot" "$image" > /dev/null
expect 'Quarry prepares the disk for an unshelve' within 10 logged 'prepared the disk'
expect 'a guest starts on the prepared disk' start_guest "$guest"
expect 'the guest reads its changed blocks' reads "$guest" 8M 0x5a
attach_and_detach_volume "$guest"
expect 'the guest reads its base file after a volume was detached' reads "$guest" 2M
take_live_snapshot "$guest" "$base"
expect 'the guest reads its base file after a live snapshot' reads "$guest" 3M
stop_guest "$guest"
denials
