import { downloadScenarios } from './download-scenarios.ts';
import { novaScenarios } from './nova-scenarios.ts';
import { permissionScenarios } from './permission-scenarios.ts';
import { metadataScenarios } from './metadata-scenarios.ts';
import type { Scenario } from './scenario.ts';
import { uploadScenarios } from './upload-scenarios.ts';

/** Each scenario runs both directly against Glance and through Quarry, and must produce the same responses. */
export const scenarios: readonly Scenario[] = [
  ...novaScenarios,
  ...downloadScenarios,
  ...permissionScenarios,
  ...uploadScenarios,
  ...metadataScenarios,
];
