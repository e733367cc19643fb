/** Matches checksum files such as `SHA256SUMS`, `a.raw.md5` and `sha256sum.txt`, and their signatures. */
const CHECKSUMS = /(^|[._-])((md5|sha\d+)(sums?)?|checksums?)([.]txt)?([.](asc|gpg))?$/i;
/** Matches an image or its signature. Other `.asc` files are not matched, because they can be private keys. */
const IMAGE = /[.](qcow2|raw|img|vmdk|vdi|vhdx?|iso)([.](xz|gz|bz2|zst))?([.]asc)?$/i;

const DOCUMENT = /(^|[.])(readme|txt|md|log|json|ya?ml|toml|conf|cfg|ini|xml|html?|pdf|sh|py|manifest|torrent)$/i;
const SECRET = /(^|[._-])(key|pem|p12|pfx|asc|gpg|env|token|(open|admin|nova)rc)$|^(id_[a-z\d]+|(keystone|open)rc.*)$/i;
const BACKUP_ENDING = /(~|[.](bak|backup|old|orig|save|rpmsave|dpkg-old|\d+))+$/i;

/**
 * Whether a directory listing includes the file. Images can have any name, so only files that look like documents,
 * configuration or keys are excluded. An excluded file can still be requested by name.
 */
export function isListed(name: string): boolean {
  if (CHECKSUMS.test(name) || IMAGE.test(name)) return true;
  const original = name.replace(BACKUP_ENDING, '');
  return !DOCUMENT.test(original) && !SECRET.test(original);
}
