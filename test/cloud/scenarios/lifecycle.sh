# Unshelves on a host that lacks the original image, on the same host again, and on the first host.
scenario lifecycle
lifecycle() {
  local id host
  id=$(create "$(new_image)" c1)
  for host in c2 c2 c1; do move_prepared "$id" $host; done
}
