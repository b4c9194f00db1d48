-- The index by which a relay finds the delayed events that are due. Events can't be delayed without it.
--
-- `claim-check db migrate` builds it beforehand with CREATE INDEX CONCURRENTLY, which no transaction can contain.
-- A plain CREATE INDEX blocks writes, even while it waits for its lock. So this block leaves the index to that command
-- if the table has more than 64 MiB, or a transaction keeps writing to it for a second.
DO $$
DECLARE
    former_timeout text := current_setting('lock_timeout');
BEGIN
    IF to_regclass('claim_check.outbox_scheduled') IS NOT NULL THEN
        RETURN;
    END IF;
    IF pg_relation_size('claim_check.outbox') > 64 * 1024 * 1024 THEN
        RAISE WARNING 'claim_check.outbox is too large to be indexed in a transaction. Fix: run claim-check db migrate';
        RETURN;
    END IF;

    PERFORM set_config('lock_timeout', '1s', true);
    CREATE INDEX IF NOT EXISTS outbox_scheduled ON claim_check.outbox (destination, due_at, staged_at, key)
        WHERE state = 'SCHEDULED';
    PERFORM set_config('lock_timeout', former_timeout, true);
EXCEPTION WHEN lock_not_available THEN
    RAISE WARNING 'claim_check.outbox is too busy to be indexed in a transaction. Fix: run claim-check db migrate';
END
$$;

-- Aurora DSQL: CREATE INDEX IF NOT EXISTS outbox_scheduled ON claim_check.outbox (state, destination, due_at, staged_at, key);

INSERT INTO claim_check.migration (version) VALUES (3) ON CONFLICT (version) DO NOTHING;
