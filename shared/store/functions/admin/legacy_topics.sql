-- Tracks the topics that can hold HTTP keys in the formats of releases up to 0.4.0. The proxy and
-- the middlewares look for such keys only in these topics (docs/internals/http-storage.md).

CREATE OR REPLACE FUNCTION dedup.is_legacy_topic_v1(p_topic text) RETURNS boolean
  LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT EXISTS (SELECT FROM dedup.legacy_topics legacy WHERE legacy.name = p_topic) $$;
GRANT EXECUTE ON FUNCTION dedup.is_legacy_topic_v1(text) TO dedup_service;

-- Call it before keys arrive from another database, because their age is unknown.
CREATE OR REPLACE FUNCTION dedup.add_legacy_topics_v1(p_topics text[]) RETURNS void
  LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  INSERT INTO dedup.legacy_topics SELECT unnest(p_topics) ON CONFLICT DO NOTHING $$;
GRANT EXECUTE ON FUNCTION dedup.add_legacy_topics_v1(text[]) TO dedup_janitor;
