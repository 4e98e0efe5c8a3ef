-- Keeps the decision about an event for as long as its record, however short the entity's history.

-- The machine's compensation when the event was decided: '' for none, null in rows from earlier versions.
ALTER TABLE dedup.entity_events ADD COLUMN compensate text;

-- Most decisions are only in dedup.entity_events. A decision gets a row here when it has lists, when
-- a later attempt revises it, and when it leaves the history.
CREATE TABLE dedup.event_decisions (
  record     uuid   PRIMARY KEY,   -- the digest in dedup.claims
  version    bigint NOT NULL,
  at_ms      bigint NOT NULL,
  check_ms   bigint NOT NULL,      -- when the janitor next checks that the record still exists
  event      text   NOT NULL,
  from_state text   NOT NULL,
  to_state   text,                 -- null: skipped
  compensate text,
  changes    jsonb,                -- of a late event: overturned, now_applied and changed
  final_from text,                 -- the transition that the event made when it left the history
  final_to   text
);
CREATE INDEX ON dedup.event_decisions (check_ms);

-- The response to one event. verdict: as in dedup.event_answer, or busy, unreadable or ahead.
-- If the event was not accepted, state and version are the entity's. f: the event's record.
CREATE TYPE dedup.event_result AS (verdict text, replayed boolean, from_state text, to_state text,
  version bigint, at_ms bigint, state text, compensate text, changes jsonb, previous jsonb, owner text,
  f dedup.fact);

-- The janitor's pass over all entities after a machine or the home's prefixes have changed.
CREATE TABLE dedup.entity_pass (
  one         boolean PRIMARY KEY DEFAULT true CHECK (one),
  prefixes    text[]  NOT NULL,
  departed    text[]  NOT NULL DEFAULT '{}',   -- prefixes that this home has given up
  prefixes_ms bigint  NOT NULL,    -- when the prefixes last changed, or entities were imported
  inputs      text    NOT NULL,    -- a hash of what the last pass started from; '' asks for another
  after       uuid                 -- where it continues; null: it has ended
);
INSERT INTO dedup.entity_pass (prefixes, prefixes_ms, inputs) VALUES ('{}', 0, '');
