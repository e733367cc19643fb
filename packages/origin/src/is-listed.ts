/** Such as `SHA256SUMS`, `a.raw.md5` or `sha256sum.txt`, and their signatures. Ironic reads them beside an image. */
const CHECKSUMS = /(^|[._-])((md5|sha\d+)(sums?)?|checksums?)([.]txt)?([.](asc|gpg))?$/i;
/** Other files with the ending `.asc` can be private keys. */
const IMAGE_SIGNATURE = /[.](qcow2|raw|img|vmdk|vdi|vhdx?|iso)[.]asc$/i;

const DOCUMENT = /(^|[.])(readme|txt|md|log|json|ya?ml|toml|conf|cfg|ini|xml|html?|pdf|sh|py|manifest|torrent)$/i;
const SECRET = /(^|[._-])(key|pem|p12|pfx|asc|gpg|env|token|(open|admin|nova)rc)$|^(id_[a-z\d]+|keystonerc\w*)$/i;
const BACKUP_ENDING = /(~|[.](bak|old|orig))$/i;

/**
 * Whether a file of a directory is offered without being named. Images can have any name, so only names of documents,
 * settings and keys are left out.
 */
export function isListed(name: string): boolean {
  if (CHECKSUMS.test(name) || IMAGE_SIGNATURE.test(name)) return true;
  const original = name.replace(BACKUP_ENDING, '');
  return !DOCUMENT.test(original) && !SECRET.test(original);
}
