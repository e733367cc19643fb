/**
 * Returns the arguments of the seeder described in the README and deploy/seeder.toml. A token is used instead of a
 * Keystone account.
 */
export function glanceSeederArgs(glanceUrl: string, tokenFile: string): readonly string[] {
  return ['--origin', 'glance', '--origin-url', glanceUrl, '--origin-token-file', tokenFile, '--watch', '1m'];
}
