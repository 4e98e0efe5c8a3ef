-- Remembers what an import wrote, so that a newer export of the same home can replace or remove it.

CREATE TABLE dedup.import_sources (
  number      int    GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  home_id     uuid   NOT NULL UNIQUE,   -- of the exported home
  run         int    NOT NULL,          -- counts its imports
  same_name   boolean NOT NULL,         -- this home replaces it
  fence_shift bigint NOT NULL DEFAULT 0, -- added to its fences, so that they are above this home's floors
  exported_ms bigint NOT NULL,
  imported_ms bigint NOT NULL
);

-- One row per imported row. If the row no longer has this hash, it was changed here and is left alone.
CREATE TABLE dedup.imported (
  id     uuid NOT NULL,                 -- a digest, or the hash of key
  hash   uuid NOT NULL,
  source int  NOT NULL,
  run    int  NOT NULL,                 -- the last import that contained it
  kind   text NOT NULL,                 -- the row's table
  key    jsonb,
  PRIMARY KEY (source, kind, id)
);

-- An imported archive is not merged while a newer export may still replace it.
ALTER TABLE dedup.archives ADD COLUMN import_source int, ADD COLUMN import_run int;
