/** The arguments of the README's seeder, as in deploy/seeder.toml. A token replaces the account in Keystone. */
export function glanceSeederWords(glanceUrl: string, tokenFile: string): readonly string[] {
  return ['--origin', 'glance', '--origin-url', glanceUrl, '--origin-token-file', tokenFile, '--watch', '1m'];
}
