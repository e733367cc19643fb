/** `quarry doctor`: diagnoses problems and suggests fixes. The checks are listed in `examine.ts`. */
import type { BaseFileVerdict } from '@quarry/nova/host';
import type { Finding, HealthSummary } from '@quarry/summaries';
import { codesOf, counted, formatBytes, systemRandom } from '@quarry/runtime';
import { examples } from '../../cli/command-help.ts';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import { findPassthrough } from '../../cli/find-passthrough.ts';
import { verifyCache } from '../../control/control-api.ts';
import { work } from '../../control/control-call.ts';
import type { Feature } from '../../node/node.ts';
import { healthOf } from './host.ts';

/**
 * Runs the health checks on the daemon's host. `isThorough` adds the checks that take several seconds, write to disk or
 * connect to other hosts.
 */
export const examineHost = work<HealthSummary, { isThorough: boolean }>('/v1/doctor', { isRecorded: false });
/** Verifies Nova's base files against their signed images. */
export const verifyBases = work<readonly BaseFileVerdict[]>('/v1/verify-base-files', { isRecorded: false });

export const doctor: Feature = {
  name: 'doctor',
  addCommands,
  async open(node) {
    const { base, images } = node;
    const { config } = base;
    const examine = (await import('./connect-doctor.ts')).connectDoctor(node);
    node.serve(examineHost, ({ args, signal }) => examine({ signal, isThorough: args.isThorough === true }));
    node.serve(verifyBases, async (request) =>
      (await import('./compare-base-files.ts')).compareBaseFiles(
        { ...images.offersDeps, config, labels: images.labels },
        request,
      ),
    );
  },
};

/** The exit code reflects the most severe finding, for use in scripts. */
const exitCodes: Readonly<Record<HealthSummary['level'], number>> = { ok: 0, warning: 1, error: 2 };

interface DoctorFlags {
  readonly quick?: boolean;
  readonly verify?: boolean;
  readonly verbose?: boolean;
  readonly glanceConfig?: string;
}

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('doctor')
    .description('Diagnose problems on this host (on a seeder, on all hosts) and suggest fixes')
    .option('--quick', 'Skip the checks that take several seconds')
    .option('--verify', "Also verify every cached chunk and all of Nova's base files")
    .option('--glance-config <directory>', "Where to find Glance's policy files (default: /etc/glance)")
    .option('--verbose', 'Also show the checks that passed')
    .addHelpText(
      'after',
      `${examples('quarry doctor -c /etc/quarry/quarry.toml', 'quarry doctor --verify')}\n\nRun as root to also check nova.conf and Glance's policy files.\nExit status: 0 if no problems were found, 1 for warnings, 2 for errors.`,
    );
  cli.run(
    command,
    async (session, { quick, verify, verbose, glanceConfig }: DoctorFlags) => {
      const { terminal } = session;
      const isThorough = quick !== true;
      const passthrough = await findPassthrough(session);
      const findings = passthrough ? [passthrough.finding] : [];
      if (!passthrough || passthrough.canQueryNode) {
        findings.push(...(await runChecks(session, isThorough)).findings);
        const known = new Set(findings.map(({ message }) => message));
        findings.push(...(await examineNova(session)).filter(({ message }) => !known.has(message)));
        findings.push(...(await import('./checks/policy.ts')).checkPolicy(findings, glanceConfig));
        if (verify) findings.push(await examineChunks(session), ...(await examineBaseFiles(session)));
      }
      const health = healthOf(findings);
      terminal.result(health, (result) => toText(result, verbose === true));
      session.setExitCode(exitCodes[health.level]);
    },
    { hasAllSettings: true },
  );
  const policy = cli.program
    .command('glance-policy')
    .argument('[directory]', "Glance's configuration directory, or a copy of it (default: /etc/glance)")
    .description("Print the Glance policy for the seeder's account, adapted to your own rules")
    .addHelpText('after', examples('quarry glance-policy > quarry.yaml', 'quarry glance-policy /etc/kolla/glance-api'));
  cli.run(policy, async ({ terminal }, _flags, [directory = '/etc/glance']) =>
    (await import('./glance-policy/print-policy.ts')).printPolicy(terminal, directory),
  );
}

/** Runs the checks in the daemon, or in this process if no daemon is running. */
async function runChecks({ send, config, clock, signal }: Session, isThorough: boolean): Promise<HealthSummary> {
  try {
    return await send(examineHost, { isThorough });
  } catch (error) {
    if (!codesOf(error).includes('CONTROL_NO_DAEMON')) throw error;
  }
  const checks = await import('./examine.ts');
  const host = {
    config: config(),
    role: undefined,
    daemon: undefined,
    clock,
    random: systemRandom,
    root: '/',
    keys: checks.keyReader,
  };
  return await checks.examine(host, { signal, isThorough });
}

async function examineNova({ config, clock, signal }: Session): Promise<readonly Finding[]> {
  const { checkNova } = await import('./checks/nova.ts');
  return await checkNova({ config: config(), root: '/', clock }, { signal });
}

/** Verifies the digest of every chunk in the cache. */
async function examineChunks({ send }: Session): Promise<Finding> {
  const { checkedBytes, badChunks } = await send(verifyCache);
  const message = `verified ${formatBytes(checkedBytes)}, ${badChunks.length} corrupt chunks`;
  return badChunks.length === 0
    ? { check: 'chunks', level: 'ok', message, advice: '' }
    : {
        check: 'chunks',
        level: 'error',
        message,
        advice:
          "Quarry deleted the corrupt chunks and will download them again when they are needed. Check this host's disk and memory",
      };
}

async function examineBaseFiles({ send }: Session): Promise<readonly Finding[]> {
  const { baseFileFindings } = await import('@quarry/nova/host');
  return await baseFileFindings(await send(verifyBases));
}

const MARKS: Readonly<Record<Finding['level'], string>> = { ok: 'ok     ', warning: 'WARNING', error: 'ERROR  ' };

function toText({ findings }: HealthSummary, isVerbose: boolean): string {
  const count = (level: Finding['level']): number => findings.filter((finding) => finding.level === level).length;
  const displayed = findings.filter(({ level, advice }) => isVerbose || level !== 'ok' || advice !== '');
  const lines = displayed.flatMap(({ check, level, message, advice }) => [
    `${MARKS[level]} ${check}: ${message}`,
    ...(advice === '' ? [] : [`        ${advice}`]),
  ]);
  const errors = count('error');
  const warnings = count('warning');
  const sum =
    errors + warnings === 0 ? 'No problems found' : `${counted(errors, 'error')}, ${counted(warnings, 'warning')}`;
  return [
    ...lines,
    `${sum}. ${counted(count('ok'), 'check')} passed${isVerbose ? '' : ' (use --verbose to list them)'}`,
  ].join('\n');
}
