import type { SettingCatalog } from '../../config/config.ts';

/** Generates docs/reference/settings.md, which is also the output of `quarry config docs`. */
export function configDocs(catalog: SettingCatalog): string {
  const sections = new Map<string, string[]>();
  for (const [key, setting] of catalog) {
    const [section = '', name = ''] = key.split('.');
    const displayed = setting.defaultText ?? setting.kind.show(setting.default);
    const row = `| \`${name}\` | \`--${setting.flag}\` | ${setting.kind.description} | \`${displayed}\` | ${setting.doc} |`;
    sections.set(section, [...(sections.get(section) ?? []), row]);
  }
  const tables = [...sections].map(
    ([section, rows]) =>
      `## [${section}]\n\n| setting | flag | value | default | meaning |\n|---|---|---|---|---|\n${rows.join('\n')}\n`,
  );
  return `# Settings

A node reads \`/etc/quarry/quarry.toml\` and a seeder reads \`/etc/quarry/seeder.toml\`. Drop-in files in
\`quarry.d/*.toml\` and \`seeder.d/*.toml\` override the main file and are applied in name order. Command-line flags
override all files. An unknown setting is an error.

\`systemctl reload quarry-node\` applies changes to \`log.level\`, \`pins.maxBytes\`, \`pins.shelvedReplicas\` and the rate
and read limits in \`[limits]\`. On a seeder, reload \`quarry-seeder\` instead. All other changes require a restart.

${tables.join('\n')}`;
}
