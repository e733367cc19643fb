import { parseHourSpan, parsePolicy, type HourSpan } from '@quarry/seeder';
import { readToml } from './config-files.ts';
import { ConfigError, type Config } from './config.ts';

/**
 * Parses the watch policy and hours. `policy` is undefined if no policy file is configured.
 * @throws ConfigError, SeederError SEEDER_BAD_POLICY
 */
export function readWatchRules({ policyFile, hours }: Config['watch']) {
  const policy = policyFile === '' ? undefined : parsePolicy(readToml(policyFile, 'watch.policyFile'), policyFile);
  return { policy, hours: hours.map(spanOf) };
}

function spanOf(text: string): HourSpan {
  const span = parseHourSpan(text);
  if (span) return span;
  throw new ConfigError(
    'CONFIG_BAD_VALUE',
    `watch.hours contains ${JSON.stringify(text)}, but each entry must be a time range such as "22:00-06:00"`,
    { details: { key: 'watch.hours', value: text } },
  );
}
