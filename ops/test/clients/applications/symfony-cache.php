<?php
require __DIR__.'/checks.php';
require 'Symfony/Component/Cache/autoload.php';

use Symfony\Component\Cache\Adapter\{RedisAdapter, RedisTagAwareAdapter};

$redis = RedisAdapter::createConnection($argv[1]);
$cache = new RedisAdapter($redis, 'app', 60);
equal([$cache->get('answer', fn () => 42), $cache->get('answer', fn () => 0)], [42, 42]);
equal([$cache->delete('answer'), $cache->get('answer', fn () => 43)], [true, 43]);

// The key of a tag contains NUL, and the scripts touch keys that they do not declare.
$tagged = new RedisTagAwareAdapter($redis, 'tagged');
foreach (['anne' => ['people', 'authors'], 'john' => ['people'], 'mary' => ['people']] as $name => $tags) {
    equal($tagged->save($tagged->getItem($name)->set($name)->tag($tags)), true);
}
equal([$tagged->invalidateTags(['authors']), $tagged->deleteItem('mary')], [true, true]);
equal(array_map($tagged->hasItem(...), ['anne', 'john', 'mary']), [false, true, false]);

equal([$cache->clear(), $cache->hasItem('answer'), $tagged->hasItem('john')], [true, false, true]);
