# AppArmor could deny a guest access to a lazy file, so Quarry writes a whole base file regardless of the settings.
use_lazy_files
mark
image=$(seeded lazy) guest=$(new_id)
base=$(nova spawn "$guest" "$image")
expect 'Quarry places a whole base file' within 10 logged "$image.*whole.*placed a base file"
expect 'a guest starts on the whole base file' start_guest "$guest"
stop_guest "$guest"
expect 'doctor reports no warnings' capture quarry doctor --quick
expect 'doctor mentions AppArmor' output_matches AppArmor

snapshot=$(change_and_shelve "$guest" "$image")
rm "$base"
limit_download_rate 400KiB/s
nova spawn "$guest" "$snapshot" "$image" > /dev/null
expect 'an unshelve on a host without the base image also uses a whole base file' test -f "$base" -a ! -L "$base"
expect 'the unshelved guest starts' start_guest "$guest"
limit_download_rate unlimited
stop_guest "$guest"
denials
