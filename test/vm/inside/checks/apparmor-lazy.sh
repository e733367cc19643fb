# AppArmor could deny a guest its lazy file, so the guest gets a whole one, whatever the settings say.
use_lazy_files
mark
image=$(seeded lazy) guest=$(new_id)
base=$(nova spawn "$guest" "$image")
expect 'Quarry places a whole base file' within 10 logged "$image.*whole.*placed a base file"
expect 'a guest starts on it' start_guest "$guest"
stop_guest "$guest"
expect 'the doctor has no warning' answers quarry doctor --quick
expect '... and names AppArmor' says AppArmor

snapshot=$(change_and_shelve "$guest" "$image")
rm "$base"
receive_at 400KiB/s
nova spawn "$guest" "$snapshot" "$image" > /dev/null
expect 'an unshelve that lacks its base image gets a whole file, too' test -f "$base" -a ! -L "$base"
expect 'a guest starts on it' start_guest "$guest"
receive_at unlimited
stop_guest "$guest"
denials
