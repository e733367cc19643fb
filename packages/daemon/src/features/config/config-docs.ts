import type { SettingCatalog } from '../../config/config.ts';

/** Generates docs/reference/settings.md, which is also the output of `quarry config docs`. */
export function configDocs(catalogue: SettingCatalog): string {
  const sections = new Map<string, string[]>();
  for (const [key, setting] of catalogue) {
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

A node reads \`/etc/quarry/quarry.toml\`, a seeder \`/etc/quarry/seeder.toml\`. Files in \`quarry.d/*.toml\` and
\`seeder.d/*.toml\` beside them win, in the order of their names. Flags win over all files. An unknown setting is an error.

\`systemctl reload quarry-node\` applies changes of \`log.level\`, \`pins.maxBytes\`, \`pins.shelvedReplicas\` and the rates and
reads in \`[limits]\`. On a seeder, reload \`quarry-seeder\`. Other changes need a restart.

${tables.join('\n')}`;
}
